package gateways

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/grants/ticket"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

func (a *API) registerLogin(t *calls.Table) {
	var used usedCodes
	calls.Register(t, nodeapi.GatewayCalls+route.CallCheckSession, calls.LeaderOnly,
		func(_ context.Context, c nodeapi.GatewayCall[route.SessionCheck]) (route.LoginAnswer, error) {
			return checkSession(a.calls.Store.View(), c.Body, time.Now()), nil
		})
	calls.Register(t, nodeapi.GatewayCalls+route.CallRedeemCode, calls.LeaderOnly,
		func(_ context.Context, c nodeapi.GatewayCall[route.CodeRedemption]) (route.LoginAnswer, error) {
			return used.redeem(a.calls.Store.View(), c.Body, time.Now()), nil
		})
	calls.Register(t, nodeapi.GatewayCalls+route.CallEndSession, calls.Writes, a.endSession)
}

// endSession signs a session out. One that is not valid needs no record.
func (a *API) endSession(ctx context.Context, c nodeapi.GatewayCall[route.SessionEnd]) (route.LoginAnswer, error) {
	t, ok := ticket.Read(a.calls.Store.View(), c.Body.Session, time.Now())
	if !ok || t.Challenge != "" {
		return route.LoginAnswer{}, nil
	}

	return route.LoginAnswer{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		return store.EndSession(v, t.Account(), t.Session(), time.Now())
	})
}

// checkSession returns the user of a session, or else where to sign in.
func checkSession(v store.View, c route.SessionCheck, now time.Time) route.LoginAnswer {
	// A ticket with a challenge is a code, which must be redeemed and is no session.
	if t, ok := ticket.Read(v, c.Session, now); ok && t.Challenge == "" && t.Service == c.Service && t.Host == c.Host {
		return route.LoginAnswer{User: t.User, Remaining: t.Until.Sub(now)}
	}
	if _, err := ticket.LoginOf(v, c.Service, c.Host); err != nil {
		return route.LoginAnswer{Problem: err.Error()}
	}
	return route.LoginAnswer{Page: dashboardOrigin(v) + route.LoginPage}
}

// dashboardOrigin returns the URL of the dashboard without a path: at the gateways, or else at the managers.
func dashboardOrigin(v store.View) string {
	address := cmp.Or(store.PublicDashboard(v), net.JoinHostPort(dashboardHost(v), strconv.Itoa(int(v.Cluster().Remote.Port))))
	// Browsers leave out port 443, and OpenID providers compare the redirect URI as text.
	return "https://" + strings.TrimSuffix(address, ":443")
}

// dashboardHost returns the gateway's name for the dashboard, the first name of `skep access enable`, a name of its
// certificate, or the address of a manager.
func dashboardHost(v store.View) string {
	if name := certificateSettings(v).Dashboard; name != "" {
		return name
	}
	for _, name := range slices.Concat(v.Cluster().Remote.Names, DashboardNames(v)) {
		if !strings.HasPrefix(name, "*") {
			return name
		}
	}
	var host string // of a manager that is ready, or else of the first one
	for _, n := range v.Nodes() {
		if n.Manager != nil && (host == "" || n.Ready()) {
			host, _, _ = net.SplitHostPort(n.Manager.Addr)
		}
	}
	return host
}

// maxUsedCodes is the size of a generation of usedCodes. Each code took a password or a call to the provider.
const maxUsedCodes = 10_000

// usedCodes has the last codes that gateways have presented to this leader. The zero value is ready to use.
type usedCodes struct {
	mu                sync.Mutex
	current, previous map[[sha256.Size]byte]bool
}

// use reports whether a code is new, and remembers it.
func (u *usedCodes) use(code string) bool {
	sum := sha256.Sum256([]byte(code))
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.current[sum] || u.previous[sum] {
		return false
	}
	if u.current == nil || len(u.current) == maxUsedCodes {
		u.previous, u.current = u.current, map[[sha256.Size]byte]bool{}
	}
	u.current[sum] = true
	return true
}

// redeem exchanges a code for a session. A code from the wrong browser is used up too: another client may have made the
// link at which the user signed in, and may find the code in an access log.
func (u *usedCodes) redeem(v store.View, c route.CodeRedemption, now time.Time) route.LoginAnswer {
	t, ok := ticket.Read(v, c.Code, now)
	if !ok || t.Challenge == "" || !u.use(c.Code) || t.Challenge != route.Challenge(c.Verifier) || t.Host != c.Host {
		return route.LoginAnswer{Problem: "this sign-in has expired, or it began in another browser"}
	}
	t.Challenge, t.Until = "", now.Add(ticket.SessionTime).Truncate(time.Second)
	t.ID = rand.Text()
	session, err := t.Sign(v, now)
	if err != nil {
		return route.LoginAnswer{Problem: err.Error()}
	}
	return route.LoginAnswer{User: t.User, Service: t.Service, Session: session, Remaining: t.Until.Sub(now)}
}

// loginProblems returns what keeps users from signing in to a service, and what lets clients past its login.
func loginProblems(v store.View, spec *swarm.ServiceSpec, o *labels.Options) (problems []string) {
	principals, c := o.HTTPLogin, v.Cluster()
	if len(principals) == 0 || c == nil {
		return nil
	}
	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	if c.Remote.Port == 0 {
		add("its login answers with status 503 until you run `skep access enable --name NAME`, since users sign in at the dashboard")
	}
	for _, entry := range principals {
		if problem := entryProblem(v, entry); problem != "" {
			add("its login names %s, %s", entry, problem)
		}
	}
	if spec.EndpointSpec != nil && len(spec.EndpointSpec.Ports) > 0 {
		add("its published ports have no login, and their clients can send any X-Skep-User: remove those that lead to the application")
	}
	g := v.Gateway()
	if g == nil {
		add("only the gateway asks for its login, and another proxy would admit all clients: run `skep gateway enable`")
		return problems
	}
	settings, _ := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // checked when they were written
	var routes []route.Route
	if s := v.RoutesOf(spec); s != nil {
		routes = s.Routes
	}
	// With trusted proxies the gateway needs no HTTPS of its own, since they may end TLS.
	if len(routes) > 0 && len(settings.TrustedProxies) == 0 && !slices.ContainsFunc(routes, func(r route.Route) bool { return r.HTTPS }) {
		add("its login needs HTTPS, so it answers with status 403: set --http-tls acme or local (%s)", labels.HTTPTLS)
	}
	for _, r := range routes {
		if _, hostsOnly := r.Rule.Hosts(); !hostsOnly {
			add("users can sign in only at host names that a rule has in Host(…), so router %s answers others with status 503", r.Name)
		}
	}
	return slices.Compact(problems)
}

// LoginRefusal says why nobody can sign in to a service with a login, or returns "".
func LoginRefusal(v store.View, s *cluster.Service) string {
	principals := s.Options().HTTPLogin
	admits := func(entry string) bool { return entryProblem(v, entry) == "" }

	switch {
	case len(principals) == 0:
		return ""
	case v.Cluster().Remote.Port == 0:
		return "nobody can sign in to service " + s.Spec.Name + " until you run `skep access enable --name NAME`"
	case slices.ContainsFunc(principals, admits):
		return ""
	}

	return fmt.Sprintf("nobody can sign in to service %s: its login names %s, %s",
		s.Spec.Name, principals[0], entryProblem(v, principals[0]))
}

// entryProblem says why an entry of the label admits no user, or returns "".
func entryProblem(v store.View, entry string) string {
	g := store.Grants.Named(v, entry)
	switch group := strings.HasPrefix(entry, labels.LoginGroup); {
	case group && v.Cluster().OIDC == nil:
		return "but the swarm has no OpenID provider: run `skep access oidc enable`"
	case group:
	case g == nil:
		return fmt.Sprintf("who is no user: run `skep access create %s --role none` and `skep access password %[1]s`", entry)
	case g.Group != "":
		return "which is the access of a group: write " + labels.LoginGroup + "GROUP"
	case g.Expired(time.Now()):
		return "whose access has expired: remove it and create it again"
	case g.PasswordHash == nil:
		return fmt.Sprintf("who has no password: run `skep access password %s`", entry)
	}
	return ""
}

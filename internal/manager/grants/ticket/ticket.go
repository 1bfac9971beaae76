// Package ticket signs and checks the codes and sessions with which users open a service that has a login. The dashboard
// issues codes, and the leader exchanges them for sessions when a gateway asks.
package ticket

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Lifetimes of tickets.
const (
	CodeTime    = time.Minute
	SessionTime = 12 * time.Hour
)

// maxTicket bounds a signed ticket, because a cookie has at most 4 KB.
const maxTicket = 3800

// Ticket lets a user open one service at one host name. Managers sign it, and store it only once it is signed out.
type Ticket struct {
	Service, Host string
	// Grant is the id of the user's grant. It is empty for a user of the OpenID provider.
	Grant string `json:",omitempty"`
	User  route.User
	Until time.Time
	// ID is the random id by which a session is signed out.
	ID string `json:",omitempty"`
	// Challenge is set in a code, which only the browser with the verifier can exchange for a session.
	Challenge string `json:",omitempty"`
}

// Account returns the id of the account that stores the end of the ticket's session.
func (t *Ticket) Account() string { return cmp.Or(t.Grant, cluster.ProviderAccount) }

// Session returns what identifies the ticket's session.
func (t *Ticket) Session() cluster.Session { return cluster.Session{ID: t.ID, Until: t.Until} }

// LoginOf returns the login of a service at a host name. Anonymous clients may see the error.
func LoginOf(v store.View, service, host string) (*route.Login, error) {
	if c := v.Cluster(); c == nil || c.Remote.Port == 0 {
		return nil, errs.Unavailablef("signing in is off: an admin turns it on with `skep access enable`")
	}
	// A pattern does not count. It may match the name of any server, which would then get the user's code.
	namesHost := func(r route.Route) bool {
		hosts, _ := r.Rule.Hosts()
		return slices.Contains(hosts, host)
	}
	if s := v.Routes()[service]; s != nil && s.Login() != nil && slices.ContainsFunc(s.Routes, namesHost) {
		return s.Login(), nil
	}
	return nil, errs.NotFoundf("%.255s is not among the host names of a service with a login", host)
}

// admit removes the groups that the service does not name, and returns an error if it does not admit the user.
func (t *Ticket) admit(v store.View) error {
	login, err := LoginOf(v, t.Service, t.Host)
	if err != nil {
		return err
	}
	t.User.Groups = slices.DeleteFunc(slices.Clone(t.User.Groups), func(group string) bool {
		return !slices.Contains(login.Admitted, labels.LoginGroup+group)
	})
	// A user is admitted by a group, or by name. Names count only for users with a grant.
	if len(t.User.Groups) == 0 && (t.Grant == "" || !slices.Contains(login.Admitted, t.User.ID)) {
		return errs.Deniedf("%s may not open %s: ask an admin of that service", t.User.Name, t.Host)
	}
	return nil
}

// key returns the key that signs the ticket, or nil if the ticket or the user's access has ended. It is a hash of all
// that the ticket depends on besides the service's login label, so a change of any of it invalidates the ticket. It
// differs from the keys of the dashboard's sessions, and only managers know the secrets in it.
func (t *Ticket) key(v store.View, now time.Time) []byte {
	swarm := v.Cluster()
	if swarm == nil || !now.Before(t.Until) {
		return nil
	}

	account := store.AccountOf(v, t.Account())
	if t.Challenge == "" && account.HasEnded(t.Session()) {
		return nil
	}

	h := sha256.New()
	if account.Generation > 0 { // sessions from before the upgrade have none in their key
		fmt.Fprintln(h, account.Generation)
	}
	fmt.Fprintf(h, "ticket of a service\n%x %s\n", swarm.RootCA.Key, swarm.RootCA.ManagerToken)
	if g := store.Grants.Get(v, t.Grant); g != nil && !g.Expired(now) {
		fmt.Fprintf(h, "%x %x\n", g.TokenHash, g.PasswordHash)
	} else if t.Grant == "" && swarm.OIDC != nil {
		fmt.Fprintln(h, swarm.OIDC.ID)
	} else {
		return nil
	}
	return h.Sum(nil)
}

// Sign returns the ticket as text, or an error if the service does not admit its user.
func (t Ticket) Sign(v store.View, now time.Time) (string, error) {
	if err := t.admit(v); err != nil {
		return "", err
	}
	key := t.key(v, now)
	if key == nil {
		return "", errs.Deniedf("the access of %s has ended", t.User.Name)
	}
	raw, _ := json.Marshal(t) // it has only strings and a time
	text := base64.RawURLEncoding.EncodeToString(raw)
	if text += "." + signature(key, text); len(text) > maxTicket {
		return "", errs.Deniedf("%s is in too many of the groups that %s admits: its label %s must name fewer", t.User.Name, t.Host, labels.HTTPLogin)
	}
	return text, nil
}

// Read reverses Sign. It reports false unless the ticket is valid and the service still admits its user.
func Read(v store.View, signed string, now time.Time) (t Ticket, ok bool) {
	text, sum, _ := strings.Cut(signed, ".")
	if raw, err := base64.RawURLEncoding.DecodeString(text); err != nil || len(signed) > maxTicket || json.Unmarshal(raw, &t) != nil {
		return Ticket{}, false
	}
	if key := t.key(v, now); key == nil || !hmac.Equal([]byte(sum), []byte(signature(key, text))) || t.admit(v) != nil {
		return Ticket{}, false
	}
	return t, true
}

func signature(key []byte, text string) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

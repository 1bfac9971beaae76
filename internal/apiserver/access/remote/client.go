package remote

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// client is an authenticated client. Its exported fields are the content of a session cookie.
type client struct {
	// Grants are the ids of its grants. Only a user of the OpenID provider can have several, one for each group.
	Grants []string
	// User is its name at the OpenID provider, or empty.
	User string `json:",omitempty"`
	// Until is the end of a session. It is zero for other clients.
	Until time.Time `json:",omitzero"`
	// Session is the random id by which a session is signed out.
	Session string `json:",omitempty"`

	key    []byte               // what currentKey returned when it was authenticated
	rights cluster.ClientRights // what identity returned then
	stacks []string             // those of rights that counted then
}

// currentKey returns a hash of everything that the client's access depends on, or nil if the access has ended. The hash
// is also the key that signs session cookies.
func (c *client) currentKey(v store.View, now time.Time) []byte {
	swarm := v.Cluster()
	if swarm == nil || len(c.Grants) == 0 || c.User == "" && len(c.Grants) > 1 { // only OpenID users have several grants
		return nil
	}
	h := sha256.New()
	for _, id := range c.Grants {
		g := store.Grants.Get(v, id)
		// Grants of groups are only for users of the OpenID provider, and these users have no others.
		if g == nil || g.Expired(now) || g.Role == cluster.RoleNone || (g.Group != "") != (c.User != "") {
			return nil
		}
		fmt.Fprintf(h, "%d %x\n", g.SessionVersion(), g.TokenHash)
	}
	if c.User != "" {
		if swarm.OIDC == nil {
			return nil
		}
		fmt.Fprintln(h, swarm.OIDC.ID)
	}
	if !c.Until.IsZero() {
		account := store.AccountOf(v, c.Grants[0])
		if !now.Before(c.Until) || account.HasEnded(cluster.Session{ID: c.Session, Until: c.Until}) {
			return nil
		}
		fmt.Fprintln(h, account.Generation)
		// Only managers know these secrets, and they are replaced after a manager was lost. So neither the owner of
		// a token nor that of an old copy of the state can sign a cookie.
		fmt.Fprintf(h, "%x %s\n", swarm.RootCA.Key, swarm.RootCA.ManagerToken)
	}
	return h.Sum(nil)
}

// valid reports whether the client still has the access and the rights with which it was authenticated.
func (c *client) valid(v store.View, now time.Time) bool {
	if c.key == nil || !bytes.Equal(c.key, c.currentKey(v, now)) {
		return false
	}

	return c.rights.Equal(c.identity(v).ClientRights) && slices.Equal(c.stacks, v.Seals().StacksOf(c.rights))
}

// identity returns the name and the rights of a valid client. Only its grants with the highest role count, and
// their parts of the swarm and their host names add up.
func (c *client) identity(v store.View) *access.Identity {
	var id access.Identity
	var names []string
	whole, anyName := false, false
	var all []*cluster.Grant
	for _, grant := range c.Grants {
		all = append(all, store.Grants.Get(v, grant))
	}
	counted := withHighestRole(all) // roles may have changed since the user signed in
	for _, g := range counted {
		names, whole = append(names, g.Name), whole || len(g.Stacks)+len(g.Labels) == 0
		id.Role = g.Role
		id.Devices = union(id.Devices, g.Devices)
		id.HostNames, anyName = union(id.HostNames, g.HostNames), anyName || len(g.HostNames) == 0
		id.Labels, id.HostPaths = union(id.Labels, g.Labels), union(id.HostPaths, g.HostPaths)
	}
	id.Stacks, id.Confined = stacksOf(v.Seals(), counted)
	if whole { // one grant is for the whole swarm, which empty lists stand for
		id.Stacks, id.Labels = nil, nil
	}
	if anyName { // one grant is not limited to a list of host names
		id.HostNames = nil
	}
	id.Name = strings.Join(union(names, nil), ", ")
	if c.User != "" {
		id.Name = c.User + " (" + id.Name + ")"
	}
	return &id
}

// stacksOf returns the stacks of grants together, and whether all of the grants are confined. A grant that is not confined
// does not free the stacks of another.
func stacksOf(seals cluster.Seals, grants []*cluster.Grant) (stacks []string, confined bool) {
	var named, current []string
	confined = len(grants) > 0
	for _, g := range grants {
		rights := seals.Mark(g.ClientRights)
		named, current = union(named, rights.Stacks), union(current, seals.StacksOf(rights))
		confined = confined && rights.Confined
	}

	if confined {
		return named, true // the guard leaves out those without a seal
	}

	return current, false
}

// withHighestRole returns the grants that have the highest role among all.
func withHighestRole(all []*cluster.Grant) (highest []*cluster.Grant) {
	role := cluster.RoleRead
	for _, g := range all {
		// Skip lower roles. The role webhook does not include read, but counts unless it is that of a group.
		if !g.Role.Includes(role) && (g.Role != cluster.RoleWebhook || g.Group != "") {
			continue
		}
		if g.Role != role {
			role, highest = g.Role, nil
		}
		highest = append(highest, g)
	}
	return highest
}

// union returns the strings of two lists, sorted and without duplicates.
func union(a, b []string) []string {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

var errUnauthorized = errdefs.ErrUnauthenticated.WithMessage("the API needs a client certificate or a token that has not expired and was not replaced: 'skep access create' makes them")

// Authenticate returns the client of a request by its token, its certificate or, for the dashboard, its session.
func (s *Server) Authenticate(r *http.Request) (*access.Identity, error) {
	st, err := s.State()
	if err != nil {
		return nil, err
	}
	v, now := st.View(), time.Now()
	if id := stackWebhook(v, r.URL); id != nil {
		return id, nil
	}
	var g *cluster.Grant
	if token, found := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); found {
		g = byToken(v, token)
	}
	if g == nil {
		g = cmp.Or(byCertificate(v, r.TLS), byURL(v, r.URL))
	}
	var c *client
	if g != nil {
		c = &client{Grants: []string{g.ID}}
		c.key = c.currentKey(v, now)
	} else if strings.HasPrefix(r.URL.Path, pagePath) {
		c = readSession(v, r, now)
	}
	if c == nil || c.key == nil {
		return nil, errUnauthorized
	}
	id := c.identity(v)
	c.rights, c.stacks = id.ClientRights, v.Seals().StacksOf(id.ClientRights)
	if conn, ok := access.PeerOf(r.Context()).Conn.(*listeners.Conn); ok {
		conn.Use(c) // so that apply closes the connection when the client's access ends or changes
	}
	return id, nil
}

func byToken(v store.View, token string) *cluster.Grant {
	g := store.Grants.Get(v, grants.IDOfToken(token))
	if g == nil || !hmac.Equal(grants.HashSecret([]byte(token)), g.TokenHash) {
		return nil
	}
	return g
}

// byURL finds a webhook by the token in its URL. Other tokens do not count there, since URLs end up in logs.
func byURL(v store.View, u *url.URL) *cluster.Grant {
	if g := byToken(v, u.Query().Get("token")); g != nil && g.Role == cluster.RoleWebhook {
		return g
	}
	return nil
}

// stackWebhook returns the client of a URL that asks for a poll of a stack's repository and has its token, or nil.
func stackWebhook(v store.View, u *url.URL) *access.Identity {
	s := store.Stacks.Get(v, path.Base(path.Dir(u.Path)))
	if s == nil || s.Follow == nil || u.Path != "/skep/stacks/"+s.Name+"/poll" ||
		!hmac.Equal([]byte(u.Query().Get("token")), []byte(s.Follow.WebhookToken)) {
		return nil
	}
	return &access.Identity{Name: "webhook:" + s.Name, ClientRights: cluster.ClientRights{Role: cluster.RoleWebhook, Stacks: []string{s.Name}}}
}

// byCertificate finds a client by its certificate. The TLS handshake has proved that the client has the private key.
func byCertificate(v store.View, state *tls.ConnectionState) *cluster.Grant {
	if state == nil || len(state.PeerCertificates) == 0 {
		return nil
	}
	leaf := state.PeerCertificates[0]
	g := store.Grants.Get(v, leaf.Subject.CommonName)
	if g == nil || !bytes.Equal(grants.HashSecret(leaf.Raw), g.Certificate) {
		return nil
	}
	return g
}

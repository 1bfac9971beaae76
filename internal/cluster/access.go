package cluster

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// LabelStack is the label by which objects belong to a stack.
const LabelStack = "com.docker.stack.namespace"

// Role says what a client of the API may do. Each role includes the ones before it.
type Role string

// Roles.
const (
	RoleRead    Role = "read"    // lists and descriptions, without environment variables and data
	RoleLogs    Role = "logs"    // the output of containers as well
	RoleOperate Role = "operate" // changes, except those that give access to a host
	RoleAdmin   Role = "admin"   // everything
	// RoleWebhook may only report pushes, so that its token can stand in a URL. Only RoleOperate and RoleAdmin include it.
	RoleWebhook Role = "webhook"
	// RoleNone has no access to the API and the dashboard. It is for users who only sign in to services.
	RoleNone Role = "none"
)

// Roles lists the roles of users in ascending order.
func Roles() []Role { return []Role{RoleRead, RoleLogs, RoleOperate, RoleAdmin} }

// Includes reports whether r may do what other may do. An unknown role includes none.
func (r Role) Includes(other Role) bool {
	if other == RoleWebhook {
		return r == other || r.Includes(RoleOperate)
	}
	rank, neededRank := slices.Index(Roles(), r), slices.Index(Roles(), other)
	return neededRank >= 0 && rank >= neededRank
}

// ClientRights are a role and the part of the swarm that it is for. Without stacks and labels it is for the
// whole swarm. Otherwise an object belongs to that part if it is in one of the stacks or has one of the
// labels.
type ClientRights struct {
	Role   Role
	Stacks []string `json:",omitempty"`
	Labels []string `json:",omitempty"` // KEY=VALUE
	// HostPaths are the paths of hosts that containers may mount although the role is not admin.
	HostPaths []string `json:",omitempty"`
	// HostNames are the names that routes may have; "*.example.com" stands for all names below example.com. If
	// there are none, routes may have all names that no other client has.
	HostNames []string `json:",omitempty"`
	// Devices are the kinds of CDI devices that containers may have although the role is not admin, such as vendor.com/gpu.
	Devices []string `json:",omitempty"`
	// Confined means that each of Stacks counts only while it is sealed. Daemons set it when all of them are sealed,
	// and only an admin's update clears it.
	Confined bool `json:",omitempty"`
	// Previews is true for single stacks that count only while they are sealed: the preview in which an author has
	// written an object, and those of a socket.
	Previews map[string]bool `json:",omitempty"`
}

// Equal reports whether two rights have the same role, the same lists and the same confinement.
func (r ClientRights) Equal(other ClientRights) bool {
	return r.Role == other.Role && slices.Equal(r.Stacks, other.Stacks) && slices.Equal(r.Labels, other.Labels) &&
		slices.Equal(r.HostPaths, other.HostPaths) && slices.Equal(r.HostNames, other.HostNames) &&
		slices.Equal(r.Devices, other.Devices) && r.Confined == other.Confined
}

// MaxSelectors is the number of stacks, labels, paths, host names and devices that rights may have.
const MaxSelectors = 100

// Validate returns an error if the rights are not valid.
func (r ClientRights) Validate() error {
	selectors := len(r.Stacks) + len(r.Labels) + len(r.HostPaths) + len(r.HostNames) + len(r.Devices)
	switch all := append(Roles(), RoleWebhook, RoleNone); {
	case !slices.Contains(all, r.Role):
		return errs.Invalidf("unknown role %q: use one of %s", r.Role, strings.Trim(fmt.Sprint(all), "[]"))
	case (r.Role == RoleWebhook || r.Role == RoleNone) && selectors > 0:
		return errs.Invalidf("the role %s takes no stacks, labels, paths, host names or devices", r.Role)
	case selectors > MaxSelectors:
		return errs.Invalidf("an access has at most %d stacks, labels, paths, host names and devices", MaxSelectors)
	}
	for _, s := range r.Stacks {
		if s == "" || len(s) > 255 || strings.ContainsAny(s, " =/\n") {
			return errs.Invalidf("invalid name of a stack: %.255q", s)
		}
	}
	for _, l := range r.Labels {
		if key, _, found := strings.Cut(l, "="); !found || key == "" || len(l) > 1024 {
			return errs.Invalidf("invalid label %.255q: write KEY=VALUE", l)
		}
	}
	for _, p := range r.HostPaths {
		if p == "/" || !path.IsAbs(p) || path.Clean(p) != p || len(p) > 4096 {
			return errs.Invalidf("invalid path of a host %.255q: write an absolute path other than /, without .. or a final /", p)
		}
	}
	for _, d := range r.Devices {
		if !strings.Contains(d, "/") || strings.HasPrefix(d, "/") || len(d) > 255 || strings.ContainsAny(d, " =\n") {
			return errs.Invalidf("invalid kind of device %.255q: write VENDOR/CLASS, such as nvidia.com/gpu", d)
		}
	}
	for _, n := range r.HostNames {
		if !labels.ValidHost(strings.TrimPrefix(n, "*.")) {
			return errs.Invalidf("invalid host name %.255q: write a DNS name in lower case, such as shop.example.com or *.example.com", n)
		}
	}
	if len(r.HostNames) > 0 && r.Role == RoleAdmin && len(r.Stacks)+len(r.Labels) == 0 {
		return errs.Invalidf("host names cannot limit the role admin for the whole swarm, which may do everything")
	}
	return nil
}

// Grant gives a client on the network access to the API. Only hashes of its secrets are stored.
type Grant struct {
	ID string
	Meta
	Name string
	ClientRights
	// Group is a group of the OpenID provider. If it is set, the grant is for the members of the group, and its
	// token and certificate are never shown.
	Group        string    `json:",omitempty"`
	TokenHash    []byte    `json:",omitempty"` // SHA-256 of the bearer token
	Certificate  []byte    `json:",omitempty"` // SHA-256 of the client certificate
	PasswordHash []byte    `json:",omitempty"` // bcrypt hash of the password for the dashboard; nil without one
	Expires      time.Time `json:",omitzero"`  // zero: never
	// Sessions is set while the last write changed only the rights. Other writes end the grant's sessions.
	Sessions *GrantSessions `json:",omitempty"`
}

// GrantSessions describes the sessions of the dashboard that outlive a change of rights.
type GrantSessions struct {
	Version uint64 // of the grant, with which they are signed
	// Secrets is a hash of the grant's secrets. Version counts only while the grant still has them.
	Secrets []byte
}

// SetRights replaces the rights of a grant, and keeps its sessions valid.
func (g *Grant) SetRights(r ClientRights) {
	g.ClientRights, g.Sessions = r, &GrantSessions{Version: g.SessionVersion(), Secrets: g.secretsHash()}
}

// SessionVersion returns the version of a grant that its sessions are signed with: that of its last write, not
// counting those that changed only its rights.
func (g *Grant) SessionVersion() uint64 {
	if g.Sessions != nil && bytes.Equal(g.Sessions.Secrets, g.secretsHash()) {
		return g.Sessions.Version
	}
	return g.Version
}

// secretsHash returns a hash that changes with the token or the password of a grant.
func (g *Grant) secretsHash() []byte {
	sum := sha256.Sum256(slices.Concat(g.TokenHash, g.PasswordHash))
	return sum[:]
}

// Expired reports whether the grant has ended at now.
func (g *Grant) Expired(now time.Time) bool { return !g.Expires.IsZero() && !now.Before(g.Expires) }

// RemoteAPI says how managers serve the API on the network.
type RemoteAPI struct {
	Port uint16 `json:",omitempty"` // TCP port; 0: the API is not served
	// Names are further names and addresses for the certificates of the managers.
	Names []string `json:",omitempty"`
	// CertFile and KeyFile are files on each manager, instead of a certificate from the swarm's CA.
	CertFile string `json:",omitempty"`
	KeyFile  string `json:",omitempty"`
}

// CheckDashboardName returns an error if the gateway's name for the dashboard is one at which clients of the API expect
// another certificate. name may be empty.
func (r RemoteAPI) CheckDashboardName(name string) error {
	if name != "" && slices.ContainsFunc(r.Names, func(n string) bool { return strings.EqualFold(n, name) }) {
		return errs.Conflictf("%s cannot be both a name of 'skep access enable' and the gateway's --dashboard-name, because contexts "+
			"do not trust the gateway's certificates: give the dashboard a name of its own", name)
	}
	return nil
}

// OIDC is the OpenID Connect provider through which users sign in to the dashboard.
type OIDC struct {
	// ID is new each time the settings are stored, so that earlier sessions end.
	ID           string `json:",omitempty"`
	Issuer       string // URL
	ClientID     string
	ClientSecret string   `json:",omitempty"` // empty for a public client
	Scopes       []string `json:",omitempty"` // requested besides openid
	GroupsClaim  string   // the claim that lists a user's groups; dots select a member of an object
	CA           string   `json:",omitempty"` // PEM; if it is empty, the host's CAs verify the provider
}

// Validate returns an error if the settings are incomplete or too large.
func (o *OIDC) Validate() error {
	u, err := url.Parse(o.Issuer)
	switch {
	case err != nil || u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "":
		return errs.Invalidf("the issuer must be a URL such as https://id.example.com, not %.255q", o.Issuer)
	case o.ClientID == "" || o.GroupsClaim == "":
		return errs.Invalidf("an OpenID provider needs a client ID and the name of the claim with the groups")
	case len(o.Issuer)+len(o.ClientID)+len(o.ClientSecret)+len(o.GroupsClaim)+len(strings.Join(o.Scopes, " ")) > 16<<10 || len(o.CA) > 256<<10:
		return errs.Invalidf("the settings of an OpenID provider may have 16 KB, and its CA 256 KB")
	}
	return nil
}

// AuditBatch has the records that a manager wrote together. Its ID begins with the time.
type AuditBatch struct {
	ID string
	Meta
	Count int
	Last  time.Time // of the newest record
	// Records is a JSON array of Audited, compressed with Snappy: otherwise it would be as large as the writes
	// that it records. Managers only decode it for a client that lists the records.
	Records []byte
}

// Credentials returns a checksum of what authenticates the client. It changes when the access is rotated.
func (g *Grant) Credentials() []byte {
	sum := sha256.Sum256(slices.Concat(g.TokenHash, g.Certificate))
	return sum[:]
}

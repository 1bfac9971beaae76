package grants

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/containerd/errdefs"
	"golang.org/x/crypto/bcrypt"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/workfactor"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// maxGrants limits the number of grants, which are compared for each connection.
const maxGrants = 1000

// maxGroup limits the name of a group. Some providers use distinguished names of LDAP.
const maxGroup = 1024

// tokenPrefix begins each token, so that scanners for leaked secrets find it.
const tokenPrefix = "skep_"

// IDOfToken returns the id of the grant that a token belongs to, or "".
func IDOfToken(token string) (id string) {
	rest, found := strings.CutPrefix(token, tokenPrefix)
	id, _, cut := strings.Cut(rest, "_")
	if !found || !cut || len(id) != ident.Len {
		return ""
	}
	return id
}

// HashSecret returns what is stored of a token or a certificate. Both are random, so they need no slow hash.
func HashSecret(b []byte) []byte {
	sum := sha256.Sum256(b)
	return sum[:]
}

// Listed is a grant without the hashes of its secrets.
type Listed struct {
	cluster.Grant
	HasPassword     bool `json:",omitempty"`
	HasSecondFactor bool `json:",omitempty"`
}

// Grants lists the grants by name.
func (a *API) Grants(ctx context.Context) ([]Listed, error) {
	return calls.Ask(ctx, a.calls, "grants", none{}, a.list)
}

func (a *API) list(context.Context, none) (out []Listed, err error) {
	v := a.calls.Store.View()
	for _, g := range store.Grants.List(v) {
		shown := Listed{*g, g.PasswordHash != nil, store.AccountOf(v, g.ID).HasSecondFactor()}
		shown.TokenHash, shown.Certificate, shown.PasswordHash, shown.Sessions = nil, nil, nil, nil
		out = append(out, shown)
	}
	slices.SortFunc(out, func(a, b Listed) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// CreateGrant creates a grant and returns its secrets, which cannot be read again.
func (a *API) CreateGrant(ctx context.Context, g cluster.Grant) (skepapi.Credentials, error) {
	g.ID, g.Meta, g.PasswordHash, g.Sessions = ident.New(), cluster.Meta{}, nil, nil
	return a.issue(ctx, g)
}

// RotateGrant replaces the token and the certificate of a grant. The old ones are refused at once, and its sessions
// in the dashboard end.
func (a *API) RotateGrant(ctx context.Context, name string) (skepapi.Credentials, error) {
	all, err := a.Grants(ctx)
	if err != nil {
		return skepapi.Credentials{}, err
	}
	for _, g := range all {
		if g.Name == name || g.ID == name {
			return a.issue(ctx, g.Grant)
		}
	}
	return skepapi.Credentials{}, errs.NotFoundf("access %s not found", name)
}

// issue creates secrets for a grant and writes it. Only the client gets the secrets.
func (a *API) issue(ctx context.Context, g cluster.Grant) (c skepapi.Credentials, err error) {
	c.Name, c.Token = g.Name, tokenPrefix+g.ID+"_"+hex.EncodeToString(ident.RandomBytes(24))
	var der []byte
	if c.Cert, c.Key, der, err = pki.NewClient(g.ID, time.Now(), g.Expires); err != nil {
		return c, err
	}
	g.TokenHash, g.Certificate = HashSecret([]byte(c.Token)), HashSecret(der)
	if _, err := calls.Ask(ctx, a.calls, "grant.put", g, a.put); err != nil {
		return skepapi.Credentials{}, err
	}
	// The members of a group sign in through the OpenID provider, so its token and certificate are never shown.
	if g.Group != "" {
		return skepapi.Credentials{Name: g.Name}, nil
	}
	r, err := a.Remote(ctx)
	c.CA, c.Hosts, c.Gateway = r.CA, r.Hosts, r.Gateway
	return c, err
}

// put creates a grant if g.Version is 0, and otherwise replaces the token and certificate of the existing one.
func (a *API) put(ctx context.Context, g cluster.Grant) (none, error) {
	v := a.calls.Store.View()
	if err := checkGrantable(v); err != nil {
		return none{}, err
	}
	if !labels.GrantName.MatchString(g.Name) {
		return none{}, errs.Invalidf("invalid name %.63q: up to 63 letters, digits and _.+- are allowed, and the first must be a letter or digit", g.Name)
	}
	if err := cmp.Or(g.Validate(), checkGroupRole(&g)); err != nil {
		return none{}, err
	}
	if len(g.Group) > maxGroup {
		return none{}, errs.Invalidf("the name of a group has at most %d bytes", maxGroup)
	}
	if g.Expired(time.Now()) {
		return none{}, errs.Invalidf("the access would have ended at %s: remove one that has expired, and create it again", g.Expires.UTC().Format(time.RFC3339))
	}
	if len(g.TokenHash) != sha256.Size || len(g.Certificate) != sha256.Size || len(g.ID) != ident.Len {
		return none{}, errs.Invalidf("an access without secrets")
	}
	if old := store.Grants.Get(v, g.ID); old != nil {
		g.PasswordHash, g.ClientRights = old.PasswordHash, old.ClientRights // they may have changed since the caller read them
	}
	if g.Version != 0 {
		return none{}, a.calls.Propose(ctx, store.Grants.Update(&g))
	}
	if len(store.Grants.List(v)) >= maxGrants {
		return none{}, precondition("there are %d accesses, which is the maximum: remove some", maxGrants)
	}
	g.ClientRights = v.Seals().MarkNew(g.ClientRights)
	return none{}, a.calls.Propose(ctx, store.Grants.Create(&g))
}

// checkGroupRole refuses the roles that are only for a token in a URL or for a password, since a group has neither.
func checkGroupRole(g *cluster.Grant) error {
	if g.Group != "" && g.Role == cluster.RoleNone {
		return errs.Invalidf("a group needs no access to sign in to a service: give the service --http-login %s%.255s", labels.LoginGroup, g.Group)
	}
	if g.Group != "" && g.Role == cluster.RoleWebhook {
		return errs.Invalidf("the role %s is not for a group of users", g.Role)
	}
	return nil
}

// precondition returns an error that says what must be done first.
func precondition(format string, args ...any) error {
	return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(format, args...))
}

// checkGrantable returns an error if clients on the network could not use a grant.
func checkGrantable(v store.View) error {
	c := v.Cluster()
	switch {
	case c == nil:
		return calls.ErrNoCluster
	case c.Remote.Port == 0:
		return precondition("access over the network is off: turn it on with 'skep access enable'")
	}
	return nil
}

// RemoveGrant removes a grant. All managers refuse its clients as soon as they have the entry.
func (a *API) RemoveGrant(ctx context.Context, name string) error {
	_, err := calls.Ask(ctx, a.calls, "grant.remove", refReq{name}, a.remove)
	return err
}

func (a *API) remove(ctx context.Context, r refReq) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		g, err := findGrant(v, r.Ref)
		if err != nil {
			return nil, err
		}

		changes := []store.Change{store.Grants.Delete(g)}
		if account := store.Accounts.Get(v, g.ID); account != nil {
			changes = append(changes, store.Accounts.Delete(account))
		}

		return changes, nil
	})
}

// findGrant returns a grant by its name or id.
func findGrant(v store.View, ref string) (*cluster.Grant, error) {
	if g := cmp.Or(store.Grants.Named(v, ref), store.Grants.Get(v, ref)); g != nil {
		return g, nil
	}
	return nil, errs.NotFoundf("access %s not found", ref)
}

// Limits of passwords. bcrypt ignores all bytes after the 72nd.
const (
	minPassword = 10 // characters
	maxPassword = 72 // bytes
)

type passwordReq struct {
	Ref  string
	Hash []byte
	// If Former is set, the grant must still have this hash.
	Former []byte `json:",omitempty"`
}

// CheckPassword returns an error if a new password is too short or too long.
func CheckPassword(password string) error {
	if utf8.RuneCountInString(password) < minPassword || len(password) > maxPassword {
		return errs.Invalidf("a password has at least %d characters and at most %d bytes", minPassword, maxPassword)
	}

	return nil
}

func hashPassword(password string) ([]byte, error) {
	if err := CheckPassword(password); err != nil {
		return nil, err
	}

	return bcrypt.GenerateFromPassword([]byte(password), workfactor.Get().Password)
}

// SetPassword sets the password of a grant for the dashboard, or removes it if it is empty. The grant's sessions end.
func (a *API) SetPassword(ctx context.Context, name, password string) (err error) {
	r := passwordReq{Ref: name}
	if password != "" {
		if r.Hash, err = hashPassword(password); err != nil {
			return err
		}
	}
	_, err = calls.Ask(ctx, a.calls, "grant.password", r, a.setPassword)
	return err
}

// ReplacePassword is SetPassword for a user who has given the password of g. It fails if an admin has set another since.
func (a *API) ReplacePassword(ctx context.Context, g *cluster.Grant, password string) error {
	hash, err := hashPassword(password)
	if err != nil {
		return err
	}

	r := passwordReq{Ref: g.ID, Hash: hash, Former: g.PasswordHash}
	if _, err := calls.Ask(ctx, a.calls, "grant.password", r, a.setPassword); err != nil {
		return err
	}

	_, _ = a.calls.Follow(ctx, catchUpTime) // if this manager stays behind, the first sign-in fails
	return nil
}

func (a *API) setPassword(ctx context.Context, r passwordReq) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		old, err := findGrant(v, r.Ref)
		if err != nil {
			return nil, err
		}
		if old.Group != "" {
			return nil, errs.Invalidf("access %s is for the group %s, whose members sign in through the OpenID provider", old.Name, old.Group)
		}
		if r.Former != nil && !bytes.Equal(r.Former, old.PasswordHash) {
			return nil, errs.Conflictf("the password has been changed meanwhile")
		}
		g := *old
		g.PasswordHash, g.Sessions = r.Hash, nil
		return []store.Change{store.Grants.Update(&g)}, nil
	})
}

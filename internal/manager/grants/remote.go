package grants

import (
	"cmp"
	"context"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Remote describes the API on the network for its clients.
type Remote struct {
	cluster.RemoteAPI
	OIDC     *cluster.OIDC `json:",omitempty"` // without the client secret
	AuditFor time.Duration `json:",omitempty"`
	Hosts    []string      // addresses of the managers with the port
	CA       []byte        // verifies the managers; nil if their certificates are files of the operator
	// Gateway is the address at which the gateways serve the dashboard and webhooks. It is empty if they do not.
	Gateway string `json:",omitempty"`
}

// Remote returns the settings of the API on the network.
func (a *API) Remote(ctx context.Context) (Remote, error) {
	return calls.Ask(ctx, a.calls, "remote", none{}, a.remote)
}

func (a *API) remote(context.Context, none) (Remote, error) {
	v := a.calls.Store.View()
	c := v.Cluster()
	if c == nil {
		return Remote{}, calls.ErrNoCluster
	}
	r := Remote{RemoteAPI: c.Remote, AuditFor: auditFor(c), Gateway: store.PublicDashboard(v)}
	if c.OIDC != nil {
		shown := *c.OIDC
		shown.ClientSecret = ""
		r.OIDC = &shown
	}
	if r.Port == 0 {
		return r, nil
	}
	port := strconv.Itoa(int(r.Port))
	for _, name := range r.Names {
		r.Hosts = append(r.Hosts, net.JoinHostPort(name, port))
	}
	for _, n := range v.Nodes() {
		if n.Manager != nil {
			if host, _, err := net.SplitHostPort(n.Manager.Addr); err == nil {
				r.Hosts = append(r.Hosts, net.JoinHostPort(host, port))
			}
		}
	}
	if r.CertFile == "" {
		r.CA = slices.Clone(c.RootCA.Cert)
		if c.RootCA.Next != nil {
			r.CA = append(r.CA, c.RootCA.Next.Cert...)
		}
	}
	return r, nil
}

// RemoteChange changes settings of the API on the network. Fields that are nil stay as they are.
type RemoteChange struct {
	API      *cluster.RemoteAPI
	AuditFor *time.Duration
}

// SetRemote changes the settings of the API on the network.
func (a *API) SetRemote(ctx context.Context, r RemoteChange) error {
	_, err := calls.Ask(ctx, a.calls, "remote.set", r, a.setRemote)
	return err
}

func (a *API) setRemote(ctx context.Context, r RemoteChange) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		if v.Cluster() == nil {
			return nil, calls.ErrNoCluster
		}
		c := *v.Cluster()
		c.SpecVersion = c.UserVersion()
		if r.API != nil {
			if err := cmp.Or(checkRemote(*r.API, &c), r.API.CheckDashboardName(store.GatewaySettings(v).Dashboard)); err != nil {
				return nil, err
			}
			c.Remote = *r.API
		}
		if d := r.AuditFor; d != nil {
			if *d < time.Hour || *d > maxAuditFor {
				return nil, errs.Invalidf("the audit log can be kept for 1h to %v, not for %v", maxAuditFor, *d)
			}
			c.AuditFor = *d
		}
		return []store.Change{store.PutCluster(&c)}, nil
	})
}

// SetOIDC sets the OpenID provider of the dashboard, or removes it if o is nil. The sessions of its users end.
func (a *API) SetOIDC(ctx context.Context, o *cluster.OIDC) error {
	if o != nil {
		stored := *o
		stored.ID, o = ident.New(), &stored
	}
	_, err := calls.Ask(ctx, a.calls, "oidc.set", oidcReq{o}, a.setOIDC)
	return err
}

type oidcReq struct{ Provider *cluster.OIDC }

func (a *API) setOIDC(ctx context.Context, r oidcReq) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		if v.Cluster() == nil {
			return nil, calls.ErrNoCluster
		}
		if r.Provider != nil {
			if err := cmp.Or(checkGrantable(v), r.Provider.Validate()); err != nil {
				return nil, err
			}
		}
		c := *v.Cluster()
		c.SpecVersion, c.OIDC = c.UserVersion(), r.Provider
		return []store.Change{store.PutCluster(&c)}, nil
	})
}

// UpdateOIDC is SetOIDC for a provider that exists. If o has no client secret, the stored one stays.
func (a *API) UpdateOIDC(ctx context.Context, o cluster.OIDC) error {
	o.ID = ident.New()
	_, err := calls.Ask(ctx, a.calls, "oidc.update", o, a.updateOIDC)
	return err
}

func (a *API) updateOIDC(ctx context.Context, o cluster.OIDC) (none, error) {
	c := a.calls.Store.View().Cluster()
	switch {
	case c == nil || c.OIDC == nil:
		return none{}, errs.NotFoundf("the swarm has no OpenID provider")
	case o.Issuer != c.OIDC.Issuer && o.ClientSecret == "" && c.OIDC.ClientSecret != "":
		return none{}, errs.Invalidf("the stored client secret is not sent to another issuer: use --client-secret-stdin")
	}
	o.ClientSecret = cmp.Or(o.ClientSecret, c.OIDC.ClientSecret)
	return a.setOIDC(ctx, oidcReq{&o})
}

func checkRemote(r cluster.RemoteAPI, c *cluster.Cluster) error {
	_, key, _ := c.RootCA.Signing()
	switch {
	case r.Port == 0:
		return nil
	case r.Port == 2377 || r.Port == 7946: // the default ports of managers and of gossip
		return errs.Invalidf("port %d belongs to the swarm", r.Port)
	case len(r.Names) > 50:
		return errs.Invalidf("the managers can have 50 further names, not %d", len(r.Names))
	case (r.CertFile == "") != (r.KeyFile == "") || r.CertFile != "" && !(filepath.IsAbs(r.CertFile) && filepath.IsAbs(r.KeyFile)):
		return errs.Invalidf("a certificate needs the absolute paths of two files: the certificate and its key")
	case r.CertFile == "" && len(key) == 0:
		return precondition("the swarm's root key is an external CA's, so the managers need certificates in files: --tls-cert and --tls-key")
	}
	for _, n := range r.Names {
		if !hostName.MatchString(n) && net.ParseIP(n) == nil {
			return errs.Invalidf("%.255q is neither the name of a host nor an address", n)
		}
	}
	return nil
}

var hostName = regexp.MustCompile(`^(\*\.)?[a-zA-Z0-9]([a-zA-Z0-9-]*[a-zA-Z0-9])?(\.[a-zA-Z0-9]([a-zA-Z0-9-]*[a-zA-Z0-9])?)*$`)

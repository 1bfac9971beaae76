package control

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gateway/certs/status"
	"github.com/skep-dev/skep/internal/labels"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/route"
)

// gateway implements the calls about the gateway and its storage.
type gateway struct{ *manager }

// GatewayStatus returns the state of the gateways, and the services with routes.
func (a gateway) GatewayStatus(ctx context.Context) (cluster.GatewayStatus, error) {
	return ask(ctx, a.manager, "gateway", none{}, a.status)
}

func (a gateway) status(context.Context, none) (cluster.GatewayStatus, error) {
	v := a.Store.View()
	out := cluster.GatewayStatus{Nodes: []cluster.GatewayNode{}, Services: []cluster.RoutedService{}}
	if g := v.Gateway(); g != nil {
		out.Enabled = true
		out.Settings, _ = cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // checked when they were written
		for _, n := range v.Nodes() {
			out.Nodes = append(out.Nodes, gatewayOn(v, g, n))
		}
	}
	if n := v.Ingress(); n != nil {
		out.Addresses, out.UsedAddresses = addressesIn(v, n)
	}
	own, review := ownCertificates(v), newRouteReview(v)
	for _, s := range v.Services() {
		if route.Relevant(s.Spec.Labels) {
			out.Services = append(out.Services, routedService(v, s, own, review))
		}
	}
	slices.SortFunc(out.Nodes, func(a, b cluster.GatewayNode) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(out.Services, func(a, b cluster.RoutedService) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

// gatewayOn returns the state of the gateway g on a node.
func gatewayOn(v store.View, g *cluster.Service, n *cluster.Node) cluster.GatewayNode {
	out := cluster.GatewayNode{ID: n.ID, Name: hostname(n), State: cluster.GatewayAbsent}
	constraints, _ := cluster.ParseConstraints(cluster.ConstraintsOf(g.Spec))
	switch {
	case n.Down():
		out.Message = "the node is down"
		return out
	case !cluster.MatchAll(constraints, n):
		out.Message = "the node does not meet the constraints"
		return out
	case n.SupportedFormat < store.FormatThird && n.Description != nil:
		out.Message = "the node runs an older skep"
		return out
	}
	out.State = cluster.GatewayStarting
	outdated := slot.NewOutdated(g, v)
	for _, t := range v.TasksOn(n.ID) {
		switch {
		case t.ServiceID != g.ID || outdated.Has(t):
		case t.Status.Serving && t.Active():
			return cluster.GatewayNode{ID: n.ID, Name: out.Name, State: cluster.GatewayRunning}
		case t.EndedByItself():
			out.State, out.Message = cluster.GatewayFailed, t.Status.Err
		case t.Active() && out.State != cluster.GatewayFailed:
			out.Message = t.Status.Err
		}
	}
	return out
}

func routedService(v store.View, s *cluster.Service, own []ownCertificate, review *routeReview) cluster.RoutedService {
	c, ingress := route.Parse(s.Spec.Name, s.Spec.Labels), v.Ingress()
	out := cluster.RoutedService{
		ID: s.ID, Name: s.Spec.Name, URLs: []cluster.RoutedURL{}, Problems: review.problems(s.Spec, c), Unattached: unattached(v, s, ingress),
		Idle: cluster.IdleTime(labels.Parse(s.Spec.Labels)) > 0 && replicasOf(s.Spec) == 0,
	}
	for _, t := range v.TasksOf(s.ID) {
		if ingress != nil && t.Active() && t.Status.Serving && t.AddrIn(ingress.ID).IsValid() && !v.Node(t.NodeID).Down() {
			out.Serving++
		}
	}
	for _, url := range c.URLs() {
		u := cluster.RoutedURL{URL: url}
		if rest, secure := strings.CutPrefix(url, "https://"); secure {
			host, _, _ := strings.Cut(rest, "/")
			u.Certificate = certificateOf(v, host, own)
		}
		out.URLs = append(out.URLs, u)
	}
	return out
}

// ownCertificate is a certificate from a secret.
type ownCertificate struct {
	secret string
	leaf   *x509.Certificate
}

// ownCertificates returns the certificates in secrets, the one that expires last first.
func ownCertificates(v store.View) (all []ownCertificate) {
	for _, s := range store.Secrets.List(v) {
		if !s.GatewayCertificate() {
			continue
		}
		if pair, err := tls.X509KeyPair(s.Spec.Data, s.Spec.Data); err == nil {
			all = append(all, ownCertificate{s.Spec.Name, pair.Leaf})
		}
	}
	slices.SortStableFunc(all, func(a, b ownCertificate) int { return b.leaf.NotAfter.Compare(a.leaf.NotAfter) })
	return all
}

// certificateOf returns what the gateways have recorded about the certificate of a host name. They record nothing
// about names for which only a secret can have one.
func certificateOf(v store.View, host string, own []ownCertificate) *cluster.CertificateStatus {
	if f := store.GatewayFiles.Get(v, status.Key(host)); f != nil {
		if s, err := status.Parse(f.Data); err == nil && len(f.Data) > 0 {
			return &cluster.CertificateStatus{Issuer: s.Issuer, Secret: s.Secret, Expires: s.Expires, Error: s.Error, NextAttempt: s.NextAttempt}
		}
	}
	for _, c := range own {
		if c.leaf.VerifyHostname(host) == nil {
			return &cluster.CertificateStatus{Issuer: c.leaf.Issuer.CommonName, Secret: c.secret, Expires: c.leaf.NotAfter}
		}
	}
	return &cluster.CertificateStatus{}
}

// GatewayCA returns the root certificate of the swarm's local authority in PEM.
func (a gateway) GatewayCA(ctx context.Context) (string, error) {
	return ask(ctx, a.manager, "gateway.ca", none{}, a.authority)
}

func (a gateway) authority(context.Context, none) (string, error) {
	f := store.GatewayFiles.Get(a.Store.View(), status.RootKey)
	if f == nil {
		return "", errs.NotFoundf("the local authority does not exist yet: " +
			"it is created for the first service with --http-tls local while the gateway is enabled")
	}
	return string(f.Data), nil
}

// RetryCertificates ends the wait after failed orders, for the given host names or, without any, for all. It
// returns the names that were waiting.
func (a gateway) RetryCertificates(ctx context.Context, names []string) ([]string, error) {
	return ask(ctx, a.manager, "gateway.retry", names, a.retry)
}

func (a gateway) retry(ctx context.Context, names []string) ([]string, error) {
	retried := []string{}
	for _, f := range filesBelow(a.Store.View(), status.Prefix) {
		name := strings.TrimPrefix(f.ID, status.Prefix)
		if s, err := status.Parse(f.Data); err != nil || s.Error == "" || len(names) > 0 && !slices.Contains(names, name) {
			continue
		}
		if _, err := a.write(ctx, cluster.StorageRequest{Op: cluster.StoragePut, Key: f.ID}); err != nil {
			return nil, err
		}
		retried = append(retried, name)
	}
	return retried, nil
}

// RemoveCertificates deletes the files of a gateway that is disabled: certificates, accounts and the local authority.
func (a gateway) RemoveCertificates(ctx context.Context) error {
	_, err := ask(ctx, a.manager, "gateway.purge", none{}, a.purge)
	return err
}

func (a gateway) purge(ctx context.Context, _ none) (none, error) {
	v := a.Store.View()
	if v.Gateway() != nil {
		return none{}, errs.Conflictf("the gateway uses its certificates: run `skep gateway disable` first")
	}
	return none{}, a.deleteFiles(ctx, store.GatewayFiles.List(v))
}

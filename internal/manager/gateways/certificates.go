package gateways

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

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
func certificateOf(v store.View, host string, own []ownCertificate) *skepapi.CertificateStatus {
	if f := store.GatewayFiles.Get(v, certstatus.Key(host)); f != nil {
		if s, err := certstatus.Parse(f.Data); err == nil && len(f.Data) > 0 {
			return &skepapi.CertificateStatus{Issuer: s.Issuer, Secret: s.Secret, Expires: s.Expires, Error: s.Error, NextAttempt: s.NextAttempt}
		}
	}
	for _, c := range own {
		if c.leaf.VerifyHostname(host) == nil {
			return &skepapi.CertificateStatus{Issuer: c.leaf.Issuer.CommonName, Secret: c.secret, Expires: c.leaf.NotAfter}
		}
	}
	return &skepapi.CertificateStatus{}
}

// certificateOverview returns the account, and the certificates that belong to no service.
func certificateOverview(v store.View, own []ownCertificate) (out skepapi.CertificateOverview) {
	s := certificateSettings(v)
	var account certstatus.Account
	if f := store.GatewayFiles.Get(v, certstatus.AccountKey(certstatus.AuthorityID(s.Directory))); f != nil && json.Unmarshal(f.Data, &account) == nil {
		out.Account = account.URL
	}
	if s.Dashboard != "" {
		out.Dashboard = &skepapi.WildcardStatus{Name: s.Dashboard, Certificate: *certificateOf(v, s.Dashboard, own)}
		if v.Cluster().Remote.Port != 0 {
			out.DashboardURL = dashboardOrigin(v) + "/ui/"
		}
	}
	names := s.DNS.Wildcards
	for _, routing := range v.Routes() {
		names = slices.AppendSeq(names, maps.Keys(routing.Certificates))
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, "*.") })
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		out.Wildcards = append(out.Wildcards, skepapi.WildcardStatus{Name: name, Certificate: *certificateOf(v, name, own)})
	}
	return out
}

// CA returns the root certificate of the swarm's local authority in PEM.
func (a *API) CA(ctx context.Context) (string, error) {
	return calls.Ask(ctx, a.calls, "gateway.ca", none{}, a.authority)
}

func (a *API) authority(context.Context, none) (string, error) {
	f := store.GatewayFiles.Get(a.calls.Store.View(), certstatus.RootKey)
	if f == nil {
		return "", errs.NotFoundf("the local CA does not exist yet: " +
			"it is created for the first service with --http-tls local while the gateway is enabled")
	}
	return string(f.Data), nil
}

// RetryCertificates ends the wait after failed orders, for the given host names or, without any, for all. It
// returns the names that were waiting. The visits of a named site that fails them begin anew.
// Unless rights is nil, only the names of the client's services count.
func (a *API) RetryCertificates(ctx context.Context, names []string, rights *cluster.ClientRights) ([]string, error) {
	if rights != nil && rights.Scoped() {
		return calls.Ask(ctx, a.calls, "gateway.retry.own", ownRetry{names, *rights}, a.retryOwn)
	}
	return calls.Ask(ctx, a.calls, "gateway.retry", names, a.retry)
}

type ownRetry struct {
	Names  []string
	Rights cluster.ClientRights
}

func (a *API) retryOwn(ctx context.Context, r ownRetry) ([]string, error) {
	v, own := a.calls.Store.View(), []string{}
	for id, routing := range v.Routes() {
		for name := range routing.Certificates {
			if r.Rights.Owns(v.Service(id).Spec.Labels) && (len(r.Names) == 0 || slices.Contains(r.Names, name)) {
				own = append(own, name)
			}
		}
	}
	accepted, err := a.acceptFailures(ctx, r.Names, &r.Rights)
	if len(own) == 0 || err != nil { // for retryOrders, no names mean all
		return append(own, accepted...), err
	}
	return a.retryOrders(ctx, own, accepted)
}

func (a *API) retry(ctx context.Context, names []string) ([]string, error) {
	accepted, err := a.acceptFailures(ctx, names, nil)
	if err != nil {
		return nil, err
	}
	return a.retryOrders(ctx, names, accepted)
}

// retryOrders ends the wait after the failed orders for names or, if names is empty, after all. It returns accepted,
// the result of acceptFailures, followed by the names whose orders were waiting.
func (a *API) retryOrders(ctx context.Context, names, accepted []string) ([]string, error) {
	retriedNames := append([]string{}, accepted...)
	for _, f := range filesBelow(a.calls.Store.View(), certstatus.Prefix) {
		name := strings.TrimPrefix(f.ID, certstatus.Prefix)
		if s, err := certstatus.Parse(f.Data); err != nil || s.Error == "" || len(names) > 0 && !slices.Contains(names, name) {
			continue
		}
		// An empty status ends the wait at once; see certstatus.Key.
		if _, err := a.write(ctx, nodeapi.StorageRequest{Op: nodeapi.StoragePut, Key: f.ID}); err != nil {
			return nil, err
		}
		retriedNames = append(retriedNames, name)
	}
	return retriedNames, nil
}

// RemoveCertificates deletes the files of a gateway that is disabled: certificates, accounts and the local authority.
func (a *API) RemoveCertificates(ctx context.Context) error {
	_, err := calls.Ask(ctx, a.calls, "gateway.purge", none{}, a.purge)
	return err
}

func (a *API) purge(ctx context.Context, _ none) (none, error) {
	v := a.calls.Store.View()
	if v.Gateway() != nil {
		return none{}, errs.Conflictf("the gateway uses its certificates: run `skep gateway disable` first")
	}
	return none{}, a.deleteFiles(ctx, store.GatewayFiles.List(v))
}

func (a *API) registerCertificates(t *calls.Table) {
	calls.Register(t, "gateway.retry.own", calls.Writes, a.retryOwn)
	calls.Register(t, "gateway.rotate", calls.Writes, a.rotate)
	calls.Register(t, "gateway.import", calls.Writes, a.importCertificates)
	calls.Register(t, nodeapi.GatewayCalls+certstatus.CallBinding, calls.LeaderOnly, a.binding)
	calls.Register(t, nodeapi.GatewayCalls+certstatus.CallDNS, calls.LeaderOnly, a.dns)
	calls.Register(t, nodeapi.GatewayCalls+certstatus.CallDNSJob, calls.Writes, a.dnsJob)
}

package control

import (
	"crypto/tls"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// checkRoutes checks the labels skep.http.…, and that the service leaves the ports of the gateway alone.
func (d *draft) checkRoutes() {
	d.checkGatewayPortsFree()
	d.checkDashboardNames()
	d.checkHostLabels()
	checkLoginBypass(d)
	if _, named := d.spec.Labels[labels.HTTPHost]; !named {
		routed := route.Wanted(d.spec.Labels) && len(route.Parse(d.spec.Name, d.spec.Labels).Routers) > 0
		for _, name := range slices.Sorted(maps.Keys(d.spec.Labels)) {
			if strings.HasPrefix(name, "skep.http.") && !routed && name != labels.HTTPPort { // a forwardauth middleware may need the port without a router
				d.add(invalid("the label %s has no effect without %s (--http-host) or a router of Traefik: set one, or remove this label", name, labels.HTTPHost))
			}
		}
		return
	}
	switch {
	case cluster.Job(d.spec):
		d.add(invalid("a job cannot have a host name (%s): its tasks end", labels.HTTPHost))
	case d.v.WithoutInterfaces(d.spec):
		d.add(invalid("the gateway cannot reach tasks in the network host or none (%s)", labels.HTTPHost))
	}
	d.checkClaims()
}

// checkLoginBypass refuses to publish a port that the gateway serves only after a login, unless its clients are named.
func checkLoginBypass(d *draft) {
	if o := d.options(); len(o.HTTPLogin) == 0 || len(o.PublishSources) > 0 {
		return
	}

	routed := route.Parse(d.spec.Name, d.spec.Labels).Ports(cluster.DefaultHTTPPort(d.spec))
	for _, p := range portsOf(d.spec) {
		if p.Protocol == network.TCP && slices.Contains(routed, uint16(p.TargetPort)) {
			d.add(invalid("the published port %d would bypass the login (%s): remove it and set the label %s=%[1]d, or name its "+
				"clients in the label %[4]s", p.TargetPort, labels.HTTPLogin, labels.HTTPPort, labels.PublishSources))
		}
	}
}

// checkHostLabels refuses a main host name that the service does not have.
func (d *draft) checkHostLabels() {
	if d.spec.Labels[labels.HTTPHost] == "" && d.spec.Labels[labels.HTTPMainHost] == "" {
		return
	}

	o := d.options()
	if o.HTTPMainHost != "" && !slices.ContainsFunc(o.HTTPHost, func(claim labels.HostPath) bool { return claim.Host == o.HTTPMainHost }) {
		d.add(invalid("the service lacks its main host name %s: change the label %s first, in a stack with 'skep stack set --main-host-name'",
			o.HTTPMainHost, labels.HTTPMainHost))
	}
}

// checkDashboardNames refuses routes and certificates for a name of the dashboard, unless the service has them
// already. Users would take the service's pages for the dashboard's.
func (d *draft) checkDashboardNames() {
	if !route.Wanted(d.spec.Labels) {
		return
	}
	names := gateways.DashboardNames(d.v)
	if len(names) == 0 {
		return
	}
	newRoutes, oldRoutes := route.Parse(d.spec.Name, d.spec.Labels), &route.Config{}
	if d.self != nil {
		oldRoutes = route.Parse(d.self.Spec.Name, d.self.Spec.Labels)
	}
	domains, oldDomains := newRoutes.Domains(), oldRoutes.Domains()
	for _, name := range names {
		// Refuse a new route or a new certificate domain for the name, unless the old spec routed the name.
		if !gateways.RoutesName(oldRoutes, name) &&
			(gateways.RoutesName(newRoutes, name) || slices.Contains(domains, name) && !slices.Contains(oldDomains, name)) {
			d.addConflict(invalid("the host name %s belongs to the dashboard (skep access enable): choose another one", name))
		}
	}
}

// checkClaims refuses host names that another service has.
func (d *draft) checkClaims() {
	ownClaims := map[labels.HostPath]bool{}
	for _, claim := range d.options().HTTPHost {
		ownClaims[claim] = true
	}
	if len(ownClaims) == 0 {
		return
	}
	for _, s := range d.v.Services() {
		if d.self != nil && s.ID == d.self.ID || d.handover && d.mayTakeFrom(s) {
			continue
		}
		claims := claimsOf(s.Spec)
		if s.Hook.Before() {
			claims = append(claims, claimsOf(s.Hook.Next)...)
		}
		for _, claim := range claims {
			if ownClaims[claim] {
				d.addConflict(claimConflict(claim, s))
			}
		}
	}
}

func claimConflict(claim labels.HostPath, s *cluster.Service) error {
	return invalid("the host name %s is already in use by service '%s' (%s)", claim, s.Spec.Name, s.ID)
}

// mayTakeFrom reports whether the draft may take over host names of s: s is in the same stack, and the client may write
// it too. A client that is limited to a label within the stack may not.
func (d *draft) mayTakeFrom(s *cluster.Service) bool {
	stack, own := d.spec.Labels[cluster.LabelStack], d.options().Middlewares
	return stack != "" && s.Spec.Labels[cluster.LabelStack] == stack &&
		(!own.Private() || own.Group == stack || own.Group == s.Options().Middlewares.Group)
}

// checkHandedOver refuses a state in which a proposed service shares a host name. Specs that wait for a hook count.
func checkHandedOver(v store.View, proposals []skepapi.ProposedService) error {
	owners := map[labels.HostPath][]*cluster.Service{}
	for _, s := range v.Services() {
		latestSpec, _ := s.Written()
		for _, claim := range claimsOf(latestSpec) {
			owners[claim] = append(owners[claim], s)
		}
	}
	for _, p := range proposals {
		for _, claim := range claimsOf(&p.Spec) {
			if i := slices.IndexFunc(owners[claim], func(s *cluster.Service) bool { return s.Spec.Name != p.Spec.Name }); i >= 0 {
				return fmt.Errorf("service %s: %w", p.Spec.Name, claimConflict(claim, owners[claim][i]))
			}
		}
	}
	return nil
}

func claimsOf(spec *swarm.ServiceSpec) []labels.HostPath {
	if _, named := spec.Labels[labels.HTTPHost]; !named {
		return nil
	}
	return route.Parse(spec.Name, spec.Labels).Claims()
}

// checkGatewayPortsFree refuses to publish a port at which the gateway listens.
func (d *draft) checkGatewayPortsFree() {
	g := d.v.Gateway()
	// A gateway that waits to take over the ports of this service does not conflict with it.
	if g == nil || cluster.AwaitedService(g.Spec) == d.spec.Name && d.spec.Name != "" {
		return
	}
	settings, _ := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // checked when they were written
	if p, shared := sharedPort(settings, portsOf(d.spec)); shared {
		advice := "remove the port (`ports: !reset []` in an override file) and give the service a host name instead (the label " +
			labels.HTTPHost + "), or run `skep gateway disable` to leave the port and the routes to this service"
		if cluster.RunsTraefik(d.spec) {
			advice = "it does Traefik's work and reads the same labels. Either remove Traefik or this port from the stack file, " +
				"or run `skep gateway disable` and deploy again; `skep migrate traefik` can then bring Traefik's settings along"
		}
		d.addConflict(invalid("port %s is already in use by the gateway: %s", cluster.PortName(p), advice))
	}
}

// sharedPort returns a published port that the gateway needs.
func sharedPort(settings cluster.GatewaySettings, ports []swarm.PortConfig) (swarm.PortConfig, bool) {
	if i := slices.IndexFunc(ports, settings.Needs); i >= 0 {
		return ports[i], true
	}
	return swarm.PortConfig{}, false
}

// checkGateway checks the service of the gateway, and that no other has its name or label.
func (d *draft) checkGateway() {
	if _, hasLabel := d.spec.Labels[labels.Gateway]; !hasLabel && d.spec.Name != cluster.GatewayService {
		return
	}
	image := strings.TrimSuffix(d.container().Image, ":latest")
	if !cluster.IsGateway(d.spec) || d.spec.Mode.Global == nil || image != cluster.GatewayImage || !d.v.WithoutInterfaces(d.spec) {
		d.add(invalid("the name %s and the label %s are for the service that `skep gateway enable` creates", cluster.GatewayService, labels.Gateway))
		return
	}
	settings, err := cluster.GatewaySettingsIn(&d.spec.TaskTemplate)
	d.add(err)
	checkEntry(d, settings)
	checkDashboardFree(d, settings)
	if c := d.v.Cluster(); c != nil {
		d.add(c.Remote.CheckDashboardName(settings.Dashboard))
	}
	for _, s := range d.v.Services() {
		latestSpec, _ := s.Written()
		if p, shared := sharedPort(settings, slices.Concat(s.Ports, portsOf(s.Spec), portsOf(latestSpec))); shared &&
			s.Spec.Name != cluster.AwaitedService(d.spec) {
			d.addConflict(invalid("port %s is published by service '%s' (%s), so skep leaves the routes to it: "+
				"remove that service or its port, or choose other ports (--http-port, --https-port)", cluster.PortName(p), s.Spec.Name, s.ID))
		}
	}
	ingress := d.v.Ingress()
	if ingress == nil {
		d.addConflict(precondition("the gateway needs an ingress network (network create -d overlay --ingress ingress makes one)"))
		return
	}
	demand := 0
	for _, s := range d.v.Services() {
		demand += gateways.Unattached(d.v, s, ingress)
	}
	// An update that stops tasks first would otherwise leave services without any.
	if all, used := gateways.Addresses(d.v, ingress); d.self == nil && demand > all-used {
		d.addConflict(precondition("the tasks of services with routes need %d addresses in the ingress network, which has %d left (%s): "+
			"run 'skep network renumber %s', if necessary with a larger --subnet", demand, all-used, ingress.Subnet, ingress.Spec.Name))
	}
}

// checkDashboardFree refuses to serve the dashboard under a name that a service has, which would lose its requests.
func checkDashboardFree(d *draft, settings cluster.GatewaySettings) {
	old := store.GatewaySettings(d.v)
	if alreadyServed := old.DashboardPublic && old.Dashboard == settings.Dashboard; !settings.DashboardPublic || alreadyServed {
		return
	}
	for _, s := range d.v.Services() {
		if route.Wanted(s.Spec.Labels) && gateways.RoutesName(route.Parse(s.Spec.Name, s.Spec.Labels), settings.Dashboard) {
			d.addConflict(invalid("--dashboard-name: service '%s' has the host name %s: choose another one, or use --dashboard-public=false",
				s.Spec.Name, settings.Dashboard))
		}
	}
}

// checkEntry checks the gateway's floating addresses against the nodes.
func checkEntry(d *draft, s cluster.GatewaySettings) {
	for _, n := range d.v.Nodes() {
		for _, f := range s.Floats {
			if f.Addr() == n.DataAddr || f.Addr().String() == n.Status.Addr {
				d.addConflict(invalid("--float: %s is the address of node %s: choose one that no host has", f.Addr(), n.Hostname()))
			}
		}
	}
}

// checkCertificate refuses a secret for the gateway that it could not use.
func checkCertificate(s *swarm.SecretSpec) error {
	o := labels.Parse(s.Labels)
	if err := o.Err(labels.GatewayCert); err != nil || !o.GatewayCert {
		return err
	}
	if s.Driver != nil || s.Templating != nil {
		return invalid("a secret with the label %s can have no driver and no templates", labels.GatewayCert)
	}
	pair, err := tls.X509KeyPair(s.Data, s.Data)
	switch {
	case err != nil:
		return invalid("a secret with the label %s must have a certificate chain and its key in PEM (cat fullchain.pem key.pem): %v", labels.GatewayCert, err)
	case len(pair.Leaf.DNSNames) == 0:
		return invalid("the certificate in secret %s has no DNS names (subjectAltName)", s.Name)
	case time.Now().After(pair.Leaf.NotAfter):
		return invalid("the certificate in secret %s expired on %s", s.Name, pair.Leaf.NotAfter.Format(time.DateOnly))
	}
	return nil
}

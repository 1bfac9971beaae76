// Package takeover replaces a running Traefik service with the gateway. It reads Traefik's configuration and
// certificates from a task, shows what would change, and moves the ports.
package takeover

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/gatewayclient"
	"github.com/skep-dev/skep/internal/client/migrate/traefik"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Options are what a takeover needs of `skep gateway enable`.
type Options struct {
	Service             string // selects one of several Traefiks; may be empty
	Wanted              bool   // the command is `skep migrate traefik`
	Force, DryRun       bool
	HTTPPort, HTTPSPort uint16 // the values of the flags, also if those were not given
	Directory           string // of the ACME CA, likewise

	// Changed reports whether a flag was given.
	Changed func(flag string) bool
	// Configure changes the settings for which flags were given, and ApplyLabels the labels of the gateway's service.
	Configure   func(context.Context, *cluster.GatewaySettings) error
	ApplyLabels func(map[string]string)
	// Write creates the gateway's service, or updates it if it exists. change edits the spec after settings and flags.
	Write func(ctx context.Context, exists bool, settings cluster.GatewaySettings, change func(*swarm.ServiceSpec)) error
}

// takeover replaces a Traefik service with the gateway.
type takeover struct {
	*Options
	docker   command.Cli
	settings cluster.GatewaySettings
	services []swarm.Service // oldest first
	gateway  *swarm.Service  // before the takeover, or nil
	from     traefikService
	hostID   string // of the network host

	setup   *traefik.Setup
	preview *traefik.Preview
	stored  [][]byte // the certificates of ACME resolvers
	own     [][]byte // those of the file provider
}

// Run does the work of `skep gateway enable` if a Traefik has the ports, or if a takeover was interrupted. It
// returns false if the caller is to enable the gateway as usual, and true with every error.
func (o *Options) Run(ctx context.Context, docker command.Cli, settings cluster.GatewaySettings) (bool, error) {
	t := &takeover{Options: o, docker: docker, settings: settings}
	if err := t.readServices(ctx); err != nil {
		return true, err
	}
	awaited := "" // the service of an interrupted takeover, for whose ports the gateway still waits
	if t.gateway != nil {
		if awaited = cluster.AwaitedService(&t.gateway.Spec); awaited == "" && !o.Wanted {
			return false, nil
		}
	}
	if awaited == "" { // a gateway that runs on other ports, for a trial, moves to Traefik's
		t.settings.HTTPPort, t.settings.HTTPSPort = o.HTTPPort, o.HTTPSPort
	}
	found, err := t.choose(cmp.Or(o.Service, awaited), awaited)
	switch {
	case err != nil:
		return true, err
	case !found && awaited != "" && o.Wanted && !o.DryRun:
		return true, t.resume(ctx, awaited)
	case !found && awaited != "":
		return true, fmt.Errorf("the takeover from service %s was interrupted, and nothing serves its ports: run `skep migrate traefik`", awaited)
	case !found:
		return t.withoutTraefik()
	}
	if err := t.read(ctx); err != nil {
		return true, fmt.Errorf("service %s has the gateway's ports, and its configuration cannot be read: %w\n"+
			"Nothing was changed. Correct that, or remove the service and give its settings as flags", t.from.Spec.Name, err)
	}
	if !t.setup.HasPorts() && t.from.hostNetwork { // in the host's network, only its configuration shows its ports
		return t.withoutTraefik()
	}
	if err := t.plan(ctx); err != nil {
		return true, err
	}
	t.print(docker.Out())
	if err := t.check(); err != nil || o.DryRun {
		return true, err
	}
	if !o.Wanted {
		return true, errors.New("nothing was changed: to let the gateway take Traefik's place, run `skep migrate traefik`")
	}
	return true, t.run(ctx)
}

// withoutTraefik returns the results of Run if no Traefik has the ports. That is an error for a dry run, and for a
// takeover without a gateway.
func (t *takeover) withoutTraefik() (bool, error) {
	if t.DryRun || t.Wanted && t.gateway == nil {
		return true, fmt.Errorf("no Traefik service has port %d or %d, so there is nothing to take over: "+
			"name its ports with --http-port and --https-port, or run `skep gateway enable`", t.settings.HTTPPort, t.settings.HTTPSPort)
	}
	for _, other := range findTraefiks(t.services, t.hostID) {
		if t.gateway == nil && !other.stopped() {
			fmt.Fprintf(t.docker.Err(), "Service %s runs Traefik on other ports. The gateway serves the same labels, without Traefik's settings.\n", other.Spec.Name)
		}
	}
	return false, nil
}

// readServices reads the swarm's services, finds the gateway among them, and looks up the id of the network host.
func (t *takeover) readServices(ctx context.Context) error {
	api := t.docker.Client()
	list, err := api.ServiceList(ctx, client.ServiceListOptions{Status: true})
	if err != nil {
		return err
	}
	t.services = slices.SortedFunc(slices.Values(list.Items), func(a, b swarm.Service) int { return a.CreatedAt.Compare(b.CreatedAt) })
	if i := slices.IndexFunc(t.services, func(s swarm.Service) bool { return cluster.IsGateway(&s.Spec) }); i >= 0 {
		t.gateway = &t.services[i]
	}
	if host, err := api.NetworkInspect(ctx, "host", client.NetworkInspectOptions{Scope: "swarm"}); err == nil {
		t.hostID = host.Network.ID
	}
	return nil
}

// choose finds the Traefik that has the gateway's ports, and sets t.from. name selects a service, and may be empty.
// awaited is the service of an interrupted takeover, or ""; that one need not run Traefik any more.
func (t *takeover) choose(name, awaited string) (found bool, err error) {
	all := findTraefiks(t.services, t.hostID)
	if name != "" {
		if all = slices.DeleteFunc(all, func(s traefikService) bool { return s.Spec.Name != name && s.ID != name }); len(all) == 0 && name != awaited {
			return false, fmt.Errorf("no service %s runs Traefik", name)
		}
	}
	all = slices.DeleteFunc(all, func(s traefikService) bool { return s.stopped() && !s.holds(t.settings) })
	switch {
	case !slices.ContainsFunc(all, func(s traefikService) bool { return s.holds(t.settings) }):
		return false, nil
	case len(all) > 1:
		var names []string
		for _, s := range all {
			names = append(names, s.Spec.Name)
		}
		return false, fmt.Errorf("several services run Traefik (%s): name the one on ports %d and %d with `skep migrate traefik SERVICE`",
			strings.Join(names, ", "), t.settings.HTTPPort, t.settings.HTTPSPort)
	}
	t.from = all[0]
	return true, nil
}

// maxStores bounds the tasks whose acme.json is read. If that file is in a volume, it differs from node to node.
const maxStores = 10

// read converts Traefik's configuration, and reads its certificates.
func (t *takeover) read(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, gatewayclient.StallTime)
	defer cancel()
	api := t.docker.Client()
	tasks, err := runningTasks(ctx, api, t.from.ID)
	if err != nil {
		return err
	} else if len(tasks) == 0 {
		return errors.New("none of its tasks runs")
	}
	slices.SortFunc(tasks, func(a, b swarm.Task) int { return b.CreatedAt.Compare(a.CreatedAt) })
	if t.setup, err = t.from.read(ctx, api, tasks[0], t.settings); err != nil {
		return err
	}
	used := t.setup.Resolver(t.specs())
	for _, r := range t.setup.Resolvers {
		// Certificates of a staging CA are read only from the resolver that most routers use.
		if r.Staging() && r != used {
			continue
		}
		for _, task := range tasks[:min(len(tasks), maxStores)] {
			data, err := containerFiles{api, task.ID}.read(ctx, r.Storage)
			if err == nil {
				err = t.addStored(r, data)
			}
			if lost := fmt.Sprintf("the certificates of the resolver %s cannot be imported: %v", r.Name, err); err != nil &&
				!errors.Is(err, fs.ErrNotExist) && !slices.Contains(t.setup.Lost, lost) {
				t.setup.Lost = append(t.setup.Lost, lost)
			}
		}
	}
	for _, c := range t.setup.Certificates {
		if pair, err := tls.X509KeyPair(c.PEM, c.PEM); err != nil || len(pair.Leaf.DNSNames) == 0 || time.Now().After(pair.Leaf.NotAfter) {
			t.note("the certificate of %s is left out, because it is damaged, has expired or has no DNS names", c.File)
		} else {
			t.own = append(t.own, c.PEM)
		}
	}
	return nil
}

// addStored adds the certificates in the content of a resolver's acme.json to t.stored, without duplicates.
func (t *takeover) addStored(r *traefik.Resolver, data []byte) error {
	pems, damaged, err := r.StoredCertificates(data)
	if damaged > 0 {
		t.note("%d damaged certificates in %s are left out", damaged, r.Storage)
	}
	for _, pem := range pems {
		if !slices.ContainsFunc(t.stored, func(other []byte) bool { return slices.Equal(other, pem) }) {
			t.stored = append(t.stored, pem)
		}
	}
	return err
}

func (t *takeover) note(format string, args ...any) {
	t.setup.Notes = append(t.setup.Notes, fmt.Sprintf(format, args...))
}

func (t *takeover) specs() (specs []*swarm.ServiceSpec) {
	for i := range t.services {
		specs = append(specs, &t.services[i].Spec)
	}
	return specs
}

// plan computes the gateway's settings and labels, and what it would serve. Flags come before Traefik's configuration.
func (t *takeover) plan(ctx context.Context) error {
	s, resolver := &t.settings, t.setup.Resolver(t.specs())
	s.Routing, s.AccessLog = t.setup.Settings, s.AccessLog || t.setup.AccessLog
	if len(t.setup.TrustedProxies) > 0 {
		s.TrustedProxies = t.setup.TrustedProxies
	}
	switch {
	case t.gateway != nil && cluster.AwaitedService(&t.gateway.Spec) != "": // the interrupted takeover has chosen the CA
	case resolver != nil && t.Changed("acme-directory") && t.Directory != resolver.Directory:
		s.Email = cmp.Or(s.Email, resolver.Email)
	case resolver != nil:
		s.Directory, s.Email, s.DirectoryCA, s.Profile = resolver.Directory, resolver.Email, resolver.CA, resolver.Profile
	case t.gateway == nil:
		s.Directory = "" // Traefik uses no ACME resolver, so a new gateway orders no certificates either
	}
	if err := t.Configure(ctx, s); err != nil {
		return err
	}
	t.planCertificates(resolver)
	all := map[string]string{}
	if t.gateway != nil {
		maps.Copy(all, t.gateway.Spec.Labels)
	}
	t.setup.NameAuthServers(t.specs())
	traefik.Merge(all, t.setup.Labels)
	t.ApplyLabels(all)
	t.preview = t.setup.Preview(traefik.Swarm{Services: t.specs(), Settings: s.RouteSettings(), Labels: all, HostNetwork: t.hostID})
	return s.Validate()
}

// planCertificates reports how renewals would differ from Traefik's. resolver may be nil.
func (t *takeover) planCertificates(resolver *traefik.Resolver) {
	s := &t.settings
	if resolver != nil && resolver.Staging() && s.Directory != resolver.Directory {
		t.stored = nil // staging certificates would be served until they are due for renewal
	}
	if s.DNS.Challenge() && !t.Changed("wildcard") {
		s.DNS.Wildcards = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.DNS.Wildcards, t.setup.Wildcards))))
	}
	for _, r := range t.setup.Resolvers {
		if resolver != nil && r.Directory != s.Directory && r != resolver {
			t.note("the gateway has one CA, so it does not order from %s (resolver %s)", r.Directory, r.Name)
		}
	}
	if s.EABKeyID != "" && len(t.stored) > 0 {
		t.note("the CA checks the external account only with the first order: try it with a new host name before certificates are due")
	}
	if resolver == nil || s.Directory != resolver.Directory {
		return
	}
	if resolver.DNSProvider != "" && !s.DNS.Challenge() {
		t.setup.Lost = append(t.setup.Lost, fmt.Sprintf("Traefik renews certificates by the DNS challenge (%s), and the gateway would use HTTP, "+
			"which fails for wildcards and private names: add --dns and --dns-secret", resolver.DNSProvider))
	}
	if resolver.AccountBinding && s.EABKeyID == "" {
		t.setup.Lost = append(t.setup.Lost, "the CA needs an external account for renewals: add --acme-eab-id and --acme-eab-secret")
	}
}

// keepsRunning reports whether Traefik stays for its other ports. In the host's network it cannot, since no change of
// its spec takes single ports from it.
func (t *takeover) keepsRunning() bool { return len(t.setup.Remaining) > 0 && !t.from.hostNetwork }

// nodes returns the constraints of Traefik that the gateway gets, so that no other nodes begin to answer. It returns
// none if --constraint is given, or if all nodes answer for Traefik through the routing mesh.
func (t *takeover) nodes() []string {
	if t.Changed("constraint") || !t.from.onOwnNodes() {
		return nil
	}
	return cluster.ConstraintsOf(&t.from.Spec)
}

// refusals returns the refusals that no flag has settled.
func (t *takeover) refusals() (reasons []string) {
	for _, r := range t.setup.Refusals {
		if r.Flag == "" {
			reasons = append(reasons, r.Reason)
		} else if !t.Changed(r.Flag) {
			reasons = append(reasons, r.Reason+": decide with --"+r.Flag)
		}
	}
	return reasons
}

// check returns an error if the gateway must not take over.
func (t *takeover) check() error {
	switch {
	case len(t.refusals()) > 0:
		return errors.New("nothing was changed: the gateway would serve with less protection than Traefik")
	case len(t.setup.Lost)+len(t.preview.Lost)+len(t.preview.Opened) > 0 && !t.Force:
		return errors.New("nothing was changed: the gateway would not serve the same as Traefik; correct that, or use `skep migrate traefik --force`")
	}
	return nil
}

func (t *takeover) print(out io.Writer) {
	s := t.settings
	fmt.Fprintf(out, "Traefik:      service %s, configured by %s\n", t.from.Spec.Name, sanitize.Line(t.setup.Origin))
	fmt.Fprintf(out, "Settings:     %s\n", sanitize.Line(strings.Join(routingFlags(s), " ")))
	if nodes := t.nodes(); len(nodes) > 0 {
		fmt.Fprintf(out, "Nodes:        those with %s, as for Traefik; --constraint '' selects all\n", sanitize.Line(strings.Join(nodes, " and ")))
	}
	fmt.Fprintf(out, "Certificates: %d will be imported; new ones are from %s\n\n", len(t.stored)+len(t.own),
		sanitize.Line(cmp.Or(s.Directory, "the local CA only")))
	w := display.Table(out, "HOST\tSERVICE\tROUTER\tHTTP\tHTTPS\tCERTIFICATE\tMIDDLEWARES")
	for _, r := range t.preview.Rows {
		cells := []string{r.Host, r.Service, r.Router, r.HTTP, r.HTTPS, r.Issuer, strings.Join(r.Middlewares, ",")}
		for i, cell := range cells {
			cells[i] = cmp.Or(sanitize.Line(cell), "-")
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	w.Flush()
	if t.keepsRunning() {
		t.note("Traefik keeps running for its entry points on other ports: %s", strings.Join(t.setup.Remaining, ", "))
	}
	display.List(out, "Notes", t.setup.Notes)
	display.List(out, "Problems", t.preview.Problems)
	display.List(out, "Served by Traefik, but not by the gateway", slices.Concat(t.setup.Lost, t.preview.Lost))
	display.List(out, "Served by the gateway, but not by Traefik", t.preview.Opened)
	display.List(out, "Protections that the gateway cannot give", t.refusals())
	fmt.Fprintln(out)
}

// CheckRoutes returns an error if routes that are served now would refuse their requests with new settings. It
// checks nothing if there is no gateway yet, or with --force.
func (o *Options) CheckRoutes(ctx context.Context, docker command.Cli, old, next cluster.GatewaySettings) error {
	t := &takeover{docker: docker}
	if err := t.readServices(ctx); err != nil || t.gateway == nil || o.Force {
		return err
	}
	before := traefik.Swarm{Services: t.specs(), Settings: old.RouteSettings(), Labels: t.gateway.Spec.Labels, HostNetwork: t.hostID}
	after := before
	after.Settings, after.Labels = next.RouteSettings(), maps.Clone(before.Labels)
	o.ApplyLabels(after.Labels)
	if reasons := after.NewRefusals(before); len(reasons) > 0 {
		display.List(docker.Err(), "Served now, but not with these settings", reasons)
		return errors.New("nothing was changed: correct that, or use --force")
	}
	return nil
}

// routingFlags returns the flags that stand for the settings which come from Traefik.
func routingFlags(s cluster.GatewaySettings) (flags []string) {
	add := func(name string, values ...string) {
		if value := strings.Join(values, ","); value != "" {
			flags = append(flags, "--"+name+" "+value)
		}
	}
	r := s.Routing
	add("expose", r.Expose)
	add("serve-label", r.Constraints...)
	add("https", r.HTTPS)
	add("default-tls", r.Issuer)
	add("http-entrypoints", r.Plain.Names...)
	add("https-entrypoints", r.Secure.Names...)
	add("http-middlewares", r.Plain.Middlewares...)
	add("https-middlewares", r.Secure.Middlewares...)
	add("ignore-tls-options", r.TLSOptions...)
	var proxies []string
	for _, network := range s.TrustedProxies {
		proxies = append(proxies, network.String())
	}
	add("trusted-proxies", proxies...)
	return flags
}

// Package traefik converts the configuration of a Traefik service to that of the gateway. It changes nothing and needs
// no swarm. What would be served with less protection than Traefik gives is a Refusal.
package traefik

import (
	"cmp"
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Source is a Traefik service.
type Source struct {
	Spec *swarm.ServiceSpec
	// HostNetwork means that its tasks are in the network host. A spec that has this name for it implies it.
	HostNetwork bool
	// HTTPPort and HTTPSPort are the published ports that the gateway takes.
	HTTPPort, HTTPSPort uint16
	// ReadFile returns a file of its container, or fs.ErrNotExist. List returns all files below a directory. Paths are
	// absolute.
	ReadFile func(path string) ([]byte, error)
	List     func(dir string) ([]string, error)
}

// Setup is what the gateway needs to do the work of a Traefik service.
type Setup struct {
	// Origin says where the static configuration is.
	Origin   string
	Settings route.Settings
	// Labels are for the gateway's service.
	Labels         map[string]string
	TrustedProxies []netip.Prefix
	AccessLog      bool
	// Resolvers are sorted by name.
	Resolvers    []*Resolver
	Certificates []Certificate
	// Wildcards are those for which Traefik's own configuration orders certificates.
	Wildcards []string
	// Remaining are the entry points that are published on other ports, except the one of Traefik's dashboard.
	Remaining []string

	Refusals []Refusal
	// Lost says what Traefik serves and the gateway will not, apart from the routers that Preview finds.
	Lost []string
	// Notes say what else is not taken over.
	Notes []string

	spec            *swarm.ServiceSpec
	hostNetwork     bool
	defaultResolver string // of the entry point for HTTPS
	noProvider      bool   // it reads the labels of services as Traefik 1 does, or not at all
	defaultRule     string
	redirected      bool        // all of HTTP goes to HTTPS
	streams         []stream    // of files
	plain, secure   *entryPoint // nil if Traefik does not have the port
}

// HasPorts reports whether Traefik has an entry point on a port of the gateway.
func (s *Setup) HasPorts() bool { return s.plain != nil || s.secure != nil }

// Refusal is a protection of Traefik's that the gateway would not give.
type Refusal struct {
	Reason string
	// Flag is the flag of `skep gateway enable` with which the user decides instead. If it is empty, there is none.
	Flag string
}

// Certificate is a key pair that the file provider names.
type Certificate struct {
	File string
	PEM  []byte // chain and key
}

// Is reports whether a service runs Traefik.
func Is(spec *swarm.ServiceSpec) bool { return cluster.RunsTraefik(spec) }

// reader is the state of Read and ReadDynamic.
type reader struct {
	Source
	*Setup
	env     map[string]string
	ignored []string // names of options
	// tlsOptions has, for each of Traefik's options for TLS, the protection that the gateway lacks, or a zero Refusal.
	tlsOptions map[string]Refusal
	routers    []namedOptions
	defined    map[string]bool // routers and middlewares in Labels, by prefix and name
}

type namedOptions struct {
	name    string
	options options
}

func newReader(source Source) *reader {
	return &reader{
		Source: source, Setup: &Setup{Labels: map[string]string{}},
		env: map[string]string{}, tlsOptions: map[string]Refusal{}, defined: map[string]bool{},
	}
}

// Read converts the configuration of a Traefik service. It returns an error if a part of it cannot be read, because
// that part could be a protection.
func Read(source Source) (*Setup, error) {
	if source.Spec.TaskTemplate.ContainerSpec == nil {
		return nil, fmt.Errorf("service %s has no container", source.Spec.Name)
	}
	r := newReader(source)
	r.spec, r.Settings = source.Spec, route.Defaults()
	r.hostNetwork = source.HostNetwork ||
		slices.ContainsFunc(r.spec.TaskTemplate.Networks, func(n swarm.NetworkAttachmentConfig) bool { return n.Target == "host" })
	for _, variable := range r.spec.TaskTemplate.ContainerSpec.Env {
		name, value, _ := strings.Cut(variable, "=")
		r.env[name] = value
	}
	static, err := r.static()
	if err != nil {
		return nil, err
	}
	r.readProvider(static)
	if err := r.readFileProvider(static.section("providers.file")); err != nil {
		return nil, err
	}
	r.readOwnLabels()
	r.addRouters()
	r.readEntryPoints(static)
	r.readResolvers(static)
	r.readRest(static)
	r.finish()
	return r.Setup, nil
}

func (r *reader) note(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

func (r *reader) lose(format string, args ...any) {
	r.Lost = append(r.Lost, fmt.Sprintf(format, args...))
}

func (r *reader) refuse(flag, format string, args ...any) {
	r.Refusals = append(r.Refusals, Refusal{Reason: fmt.Sprintf(format, args...), Flag: flag})
}

// abs returns a path relative to the working directory of Traefik's container as an absolute one. For ReadDynamic,
// which has no container, it returns the path unchanged.
func (r *reader) abs(name string) string {
	if path.IsAbs(name) || r.Spec == nil {
		return name
	}
	return path.Join("/", r.Spec.TaskTemplate.ContainerSpec.Dir, name)
}

func (r *reader) readFile(name string) ([]byte, error) { return r.ReadFile(r.abs(name)) }

// labelTerm matches one alternative of a constraint.
var labelTerm = regexp.MustCompile("^[\\s(]*Label\\(\\s*[`\"]([^`\"=\\\\]+)[`\"]\\s*,\\s*[`\"]([^`\"\\\\]*)[`\"]\\s*\\)[\\s)]*$")

// readProvider converts the options of the provider that reads the labels of services.
func (r *reader) readProvider(static options) {
	name, provider, docker := "providers.swarm.", static.section("providers.swarm"), static.section("providers.docker")
	switch {
	case provider == nil && docker.boolean("swarmmode", false):
		name, provider = "providers.docker.", docker
	case docker != nil:
		r.lose("Traefik also reads the labels of containers (providers.docker), and the gateway reads only those of services")
	}
	if r.Settings.Expose = route.ExposeEnabled; provider == nil {
		r.noProvider = true
		r.refuse("expose", "Traefik does not read the labels of services (providers.swarm), so the gateway could serve what is hidden now")
		return
	}
	if provider.boolean("exposedbydefault", true) {
		r.Settings.Expose = route.ExposeAll
	}
	constraints := strings.TrimSpace(provider.take("constraints"))
	for term := range strings.SplitSeq(constraints, "||") {
		if m := labelTerm.FindStringSubmatch(term); m != nil {
			r.Settings.Constraints = append(r.Settings.Constraints, m[1]+"="+m[2])
		} else if constraints == "" {
			r.Settings.Constraints = []string{route.AnyConstraint}
		} else {
			r.Settings.Constraints = nil
			r.refuse("serve-label", "the gateway selects services by Label(…) || Label(…) only, not by %s", constraints)
			break
		}
	}
	r.defaultRule = provider.take("defaultrule")
	for _, key := range []string{"endpoint", "network", "watch", "refreshseconds", "swarmmoderefreshseconds", "httpclienttimeout", "allowemptyservices"} {
		provider.take(key) // not reported as ignored: these only say how Traefik finds tasks
	}
	r.ignored = append(r.ignored, provider.names(name)...)
}

// readRest reports the static options that have no effect on the gateway.
func (r *reader) readRest(static options) {
	r.AccessLog = static.section("accesslog") != nil
	// These are dropped without a note. They concern Traefik's own process, the syntax of rules, which the gateway
	// detects itself, or the certificates of tasks, which the gateway does not verify.
	for _, key := range []string{"log", "global", "core", "version", "providers.providersthrottleduration", "serverstransport.insecureskipverify"} {
		static.section(key)
	}
	for name := range static.sections("providers") {
		r.lose("the gateway does not read the routers and middlewares of providers.%s", name)
	}
	if static.section("metrics") != nil {
		r.note("the gateway has metrics with other names: turn them on with --metrics")
	}
	for _, key := range []string{"api", "ping", "tracing", "experimental"} {
		if static.section(key) != nil {
			r.ignored = append(r.ignored, key)
		}
	}
	r.ignored = append(r.ignored, static.names("")...)
}

// finish applies the options for TLS, and reports what was not read.
func (r *reader) finish() {
	for name, refusal := range r.tlsOptions {
		switch {
		case refusal.Reason != "" && name == "default":
			r.Refusals = append(r.Refusals, refusal)
		case refusal.Reason != "":
			r.note("%s: routers that name them answer with status 503", refusal.Reason)
		case name != "default":
			r.Settings.TLSOptions = append(r.Settings.TLSOptions, name)
		}
	}
	slices.Sort(r.Settings.TLSOptions)
	slices.Sort(r.Notes)
	slices.SortFunc(r.Refusals, func(a, b Refusal) int { return cmp.Compare(a.Reason, b.Reason) })
	if slices.Sort(r.ignored); len(r.ignored) > 0 {
		r.note("these options have no effect on the gateway: %s", strings.Join(slices.Compact(r.ignored), ", "))
	}
}

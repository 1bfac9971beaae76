// Package route converts labels to the routes that the gateway serves. Parse reads the labels skep.http.… and those of
// Traefik 2 and 3 of one service. Compile adds the gateway's settings and what services use of each other.
package route

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Limits on the labels of one service.
const (
	maxLabels  = 2000
	maxRouters = 100
	maxValue   = 64 << 10
)

const (
	ownPrefix        = labels.HTTPPrefix
	traefikPrefix    = "traefik."
	routerPrefix     = "traefik.http.routers."
	servicePrefix    = "traefik.http.services."
	middlewarePrefix = "traefik.http.middlewares."
)

// Config is what the labels of a service ask for, whatever the settings of the gateway are.
type Config struct {
	Name    string // of the service
	Routers []Router
	// Unserved are the host names in the rules of routers that are not served.
	Unserved []string
	// Limits run before the middlewares of each router.
	Limits []Middleware
	// Middlewares and Upstreams are those that the service defines, by name. An upstream is nil if it is not valid.
	Middlewares map[string][]Middleware
	Upstreams   map[string]*Upstream
	// Stack and Sharing decide which middlewares of other services it finds, and which services find its own.
	Stack   string
	Sharing labels.Sharing
	// Problems are sorted by label.
	Problems []Problem

	labels  map[string]string
	options *labels.Options
	gateway bool // it has the gateway's own labels, where NAME@file is found
}

// Router sends the requests that match a rule to the tasks of a service.
type Router struct {
	Name string
	Rule *Rule
	// Priority orders the routers that match a request: the highest gets it.
	Priority int64
	// Claim is the entry of skep.http.host that the router serves. It is zero for Traefik's routers.
	Claim labels.HostPath
	// EntryPoints are sorted and in lower case. If there are none, the router has all.
	EntryPoints []string
	// Issuer is labels.TLSACME or labels.TLSLocal for a router that asks for TLS, and otherwise empty.
	Issuer  string
	Domains []string
	// Unordered are the entries of tls.domains that are no host names, such as wildcards.
	Unordered []string
	// Choice is the label skep.http.tls, which overrides Issuer.
	Choice string
	// TLSOptions is the name of Traefik's options for TLS, or "".
	TLSOptions string
	// Middlewares are names, in the order in which they run. See Catalog.Resolve.
	Middlewares []string
	// Service is the name of a service of Traefik's, or "". Other services of the swarm may define it too.
	Service string
	// Upstream is nil for a router that only runs its middlewares, and if only others define Service.
	Upstream *Upstream
	// Refuse means that the requests get status 503 because of one of the Problems.
	Refuse bool

	label    string         // one of its labels, for problems
	redirect *RedirectRegex // to the main host name, or nil
}

// Problem is a label that is not understood or not valid.
type Problem struct {
	Label  string
	Reason string
	Effect string // what the gateway does because of it
}

func (p Problem) String() string { return "label " + p.Label + ": " + p.Reason + "; " + p.Effect }

// Effects of problems.
const (
	ignored       = "it is ignored"
	notServed     = "the router is not served"
	routerRefuses = "the router answers with status 503"
	usersRefuse   = "routers that use it answer with status 503"
	allRefuse     = "all routers of the service answer with status 503"
)

// Wanted reports whether the gateway may send requests to a service. As in Traefik, one with traefik.enable=true and
// no router is served under its own name. One with only a port can be the address of a forwardauth.
func Wanted(all map[string]string) bool {
	_, named := all[labels.HTTPHost]
	if _, hasPort := all[labels.HTTPPort]; named || hasPort {
		return true
	}
	enabled, set := traefikEnabled(all)
	return enabled && (hasPrefix(all, routerPrefix) || set && wantsDefaultRouter(all))
}

// Relevant reports whether the gateway needs a service: it asks for routes or defines middlewares.
func Relevant(all map[string]string) bool {
	enabled, _ := traefikEnabled(all)
	return enabled && hasPrefix(all, middlewarePrefix) || Wanted(all)
}

// Labels returns the labels that describe routers and middlewares.
func Labels(all map[string]string) map[string]string {
	subset := map[string]string{}
	for name, value := range all {
		if strings.HasPrefix(name, ownPrefix) || hasPrefixFold(name, traefikPrefix) {
			subset[name] = value
		}
	}
	return subset
}

// traefikEnabled reports whether Traefik's labels count, and whether the label traefik.enable is set. An invalid
// value disables them.
func traefikEnabled(all map[string]string) (enabled, set bool) {
	enabled = true
	for name, value := range all {
		if hasPrefixFold(name, traefikPrefix) && strings.EqualFold(name, "traefik.enable") {
			on, _ := strconv.ParseBool(value)
			enabled, set = enabled && on, true
		}
	}
	return enabled, set
}

// wantsDefaultRouter reports whether no label defines a router of any kind. The labels ….frontend.… of Traefik 1 count
// as routers, because they may ask for a password.
func wantsDefaultRouter(all map[string]string) bool {
	for name := range all {
		if hasPrefixFold(name, traefikPrefix) && strings.Contains(strings.ToLower(name), ".frontend.") && !hasPrefixFold(name, "traefik.http.") {
			return false
		}
	}
	return !slices.ContainsFunc([]string{labels.HTTPHost, routerPrefix, "traefik.tcp.", "traefik.udp."},
		func(prefix string) bool { return hasPrefix(all, prefix) })
}

func hasPrefix(all map[string]string, prefix string) bool {
	for name := range all {
		if hasPrefixFold(name, prefix) {
			return true
		}
	}
	return false
}

func hasPrefixFold(s, prefix string) bool {
	return len(s) >= len(prefix) && strings.EqualFold(s[:len(prefix)], prefix)
}

// Parse converts the labels of a service. What it cannot convert is in Problems.
func Parse(service string, all map[string]string) *Config {
	p := &parser{Config: Config{Name: service, labels: all, options: labels.Parse(all)}}
	p.Stack, p.Sharing = all[stackLabel], p.options.Middlewares
	p.parseOwn(all)
	p.parseTraefik(all)
	p.noteCaddy()
	for i := range p.Routers {
		p.Routers[i].Refuse = p.Routers[i].Refuse || p.refuseAll
	}
	slices.SortStableFunc(p.Problems, func(a, b Problem) int { return strings.Compare(a.Label, b.Label) })
	return &p.Config
}

type parser struct {
	Config
	refuseAll bool // a problem has the effect allRefuse
	regexps   budget
}

func (p *parser) problem(label, reason, effect string) {
	p.Problems = append(p.Problems, Problem{label, reason, effect})
	p.refuseAll = p.refuseAll || effect == allRefuse
}

// claimPriority is above the priorities of Traefik's routers. It leaves room to add the length of the claim's path.
const claimPriority = math.MaxInt64 - maxValue

// parseOwn converts the labels skep.http.….
func (p *parser) parseOwn(all map[string]string) {
	o := p.options
	for name := range all {
		if err := o.Err(name); err != nil && strings.HasPrefix(name, ownPrefix) {
			effect := ignored
			if name == labels.HTTPSources || name == labels.HTTPLogin { // ignoring them would admit all clients
				effect = allRefuse
			}
			p.problem(name, err.Error(), effect)
		}
	}
	if len(o.HTTPSources) > 0 {
		p.Limits = append(p.Limits, &AllowList{Sources: o.HTTPSources})
	}
	if o.HTTPRate > 0 {
		p.Limits = append(p.Limits, &RateLimit{PerSecond: float64(o.HTTPRate), Burst: o.HTTPRate})
	}
	if o.HTTPMaxBody > 0 {
		p.Limits = append(p.Limits, &MaxBody{Bytes: o.HTTPMaxBody})
	}
	if login := p.parseLogin(); login != nil {
		p.Limits = append(p.Limits, login)
	}
	upstream := p.defaultUpstream()
	for _, claim := range o.HTTPHost {
		r := Router{
			Name: claim.String(), Rule: claimRule(claim), Priority: claimPriority + int64(min(len(claim.Path), maxValue)),
			Claim: claim, Upstream: upstream, Domains: []string{claim.Host}, label: labels.HTTPHost,
		}
		if o.HTTPTLS != labels.TLSOff {
			r.Issuer = cmp.Or(o.HTTPTLS, labels.TLSACME)
		}
		p.Routers = append(p.Routers, r)
	}
	p.redirectToMain()
}

// hostName joins the letters and digits of a name with hyphens, as Traefik does for its default rule.
func hostName(name string) string {
	return strings.Join(strings.FieldsFunc(strings.ToLower(name), func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < '0' || r > '9')
	}), "-")
}

// Claims returns the host names and paths that no other service may claim.
func (c *Config) Claims() (claims []labels.HostPath) {
	seen := map[labels.HostPath]bool{}
	for _, r := range c.Routers {
		if r.Claim.Host != "" && !seen[r.Claim] {
			claims, seen[r.Claim] = append(claims, r.Claim), true
		}
	}
	return claims
}

// Hosts returns the sorted host names that the rules name.
func (c *Config) Hosts() (hosts []string) {
	for _, r := range c.Routers {
		named, _ := r.Rule.Hosts()
		hosts = append(hosts, named...)
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// Domains returns the sorted names for which the routers ask for certificates, with wildcards.
func (c *Config) Domains() (names []string) {
	for _, r := range c.Routers {
		names = append(append(names, r.Domains...), r.Unordered...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Ports returns the sorted ports of the tasks to which the gateway may connect. defaultPort, from DefaultHTTPPort,
// is used where the labels name none.
func (c *Config) Ports(defaultPort uint16) (ports []uint16) {
	if c.options.HTTPPort != 0 {
		ports = append(ports, uint16(c.options.HTTPPort))
	}
	upstreams := slices.Collect(maps.Values(c.Upstreams))
	for _, r := range c.Routers {
		upstreams = append(upstreams, r.Upstream)
	}
	for _, u := range upstreams {
		if u != nil {
			ports = append(ports, cmp.Or(u.Port, defaultPort), cmp.Or(u.Health.Port, u.Port, defaultPort))
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// Undefined returns the sorted names of the middlewares that the service uses and does not define. Routers that
// use one answer with status 503 unless they find it in a Catalog.
func (c *Config) Undefined() (names []string) {
	for _, r := range c.Routers {
		names = append(names, r.Middlewares...)
	}
	for _, definition := range c.Middlewares {
		for _, m := range definition {
			if chain, is := m.(*Chain); is {
				names = append(names, chain.Names...)
			}
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		_, defined := c.Middlewares[name]
		return defined || strings.Contains(name, "@") // only the gateway has those of files
	})
	slices.Sort(names)
	return slices.Compact(names)
}

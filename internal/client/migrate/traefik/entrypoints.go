package traefik

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// noEntryPoint is the entry point name for a port that Traefik does not have. An empty list of names would stand for
// the default names.
const noEntryPoint = "none"

// redirectPriority is above the priorities that people give to routers.
const redirectPriority = "1000000000000"

type entryPoint struct {
	name, host string
	port       string   // in the container
	published  []uint32 // TCP ports of the nodes
	isDefault  bool
	options    options
}

// readEntryPoints converts the entry points that are published on the gateway's ports. The names of other entry
// points do not stand for these ports.
func (r *reader) readEntryPoints(static options) {
	var all []*entryPoint
	for name, o := range static.sections("entrypoints") {
		all = append(all, r.parseEntryPoint(name, o))
	}
	if len(all) == 0 {
		all = append(all, r.parseEntryPoint("http", options{"address": ":80"}))
	}
	for _, e := range all {
		plain, secure := slices.Contains(e.published, uint32(r.HTTPPort)), slices.Contains(e.published, uint32(r.HTTPSPort))
		switch {
		case !plain && !secure:
			continue
		case plain && (secure || r.plain != nil) || secure && r.secure != nil:
			r.refuse("", "the entry point %s shares its port with another, or has both: the gateway needs one for each port", e.name)
			continue
		case plain:
			r.plain = e
		default:
			r.secure = e
		}
		if e.host != "" && e.host != "0.0.0.0" && e.host != "::" {
			r.refuse("", "the entry point %s listens only at %s, and the gateway listens at all addresses", e.name, e.host)
		}
	}
	if r.plain == nil && r.secure == nil {
		r.refuse("", "Traefik has no entry point on port %d or %d: name its ports with --http-port and --https-port", r.HTTPPort, r.HTTPSPort)
	}
	for _, name := range []string{labels.PublishAddress, labels.PublishSources} {
		if _, has := r.spec.Labels[name]; has {
			r.refuse("", "the label %s limits who reaches Traefik's ports, and the gateway answers everyone: use ipallowlist or a firewall instead", name)
		}
	}
	r.Settings.Plain, r.Settings.Secure = r.readPort(r.plain, noEntryPoint), r.readPort(r.secure, noEntryPoint+"-secure")
	if len(r.TrustedProxies) == 0 {
		r.Settings.Plain.Direct, r.Settings.Secure.Direct = false, false
	}
	r.chooseHTTPS(all)
	for _, e := range all {
		if e == r.plain || e == r.secure {
			r.ignored = append(r.ignored, e.options.names("entrypoints."+e.name+".")...)
		}
	}
}

func (r *reader) parseEntryPoint(name string, o options) *entryPoint {
	e := &entryPoint{name: name, options: o, isDefault: o.boolean("asdefault", false)}
	address, protocol, _ := strings.Cut(strings.ToLower(o.take("address")), "/")
	e.host, e.port, _ = net.SplitHostPort(address)
	port, err := strconv.ParseUint(e.port, 10, 16)
	if err != nil {
		return e
	}
	var published []uint32
	if r.hostNetwork {
		published = []uint32{uint32(port)}
	} else if r.spec.EndpointSpec != nil {
		for _, p := range r.spec.EndpointSpec.Ports {
			if p.TargetPort == uint32(port) && cmp.Or(p.Protocol, network.TCP) == network.IPProtocol(cmp.Or(protocol, "tcp")) {
				published = append(published, p.PublishedPort)
			}
		}
	}
	if protocol != "udp" {
		e.published = published
	}
	elsewhere := func(p uint32) bool { return protocol == "udp" || p != uint32(r.HTTPPort) && p != uint32(r.HTTPSPort) }
	if name != "traefik" && slices.ContainsFunc(published, elsewhere) { // "traefik" is the dashboard's entry point
		r.Remaining = append(r.Remaining, name)
	}
	return e
}

// readPort converts what entry points for HTTP and HTTPS have in common. If e is nil, the port gets fallbackName.
func (r *reader) readPort(e *entryPoint, fallbackName string) route.Port {
	if e == nil {
		return route.Port{Names: []string{fallbackName}, Direct: true}
	}
	port := route.Port{Names: []string{e.name}, Direct: true}
	for _, name := range e.options.list("http.middlewares") {
		port.Middlewares = append(port.Middlewares, localName(name))
	}
	for _, kind := range []string{"forwardedheaders", "proxyprotocol"} {
		// take and section remove options, so that they are not reported as ignored.
		if e.options.take(kind); e.options.boolean(kind+".insecure", false) {
			r.note("the entry point %s believes every client (%s.insecure), and the gateway does not: name your load balancers with --trusted-proxies", e.name, kind)
		}
		for _, text := range e.options.list(kind + ".trustedips") {
			trusted, err := netip.ParsePrefix(text)
			if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
				trusted, err = netip.PrefixFrom(addr, addr.BitLen()), nil
			}
			if err != nil {
				r.note("the entry point %s trusts %q, which is neither an address nor a network", e.name, text)
			} else if port.Direct = false; !slices.Contains(r.TrustedProxies, trusted.Masked()) {
				r.TrustedProxies = append(r.TrustedProxies, trusted.Masked())
			}
		}
	}
	e.options.section("http3") // not reported as ignored: the gateway always serves HTTP/3
	return port
}

// chooseHTTPS decides how routers without a label for TLS are served.
func (r *reader) chooseHTTPS(all []*entryPoint) {
	s := &r.Settings
	var tls options
	if r.secure != nil {
		tls = r.secure.options.section("http.tls")
	}
	if r.plain != nil && r.plain.options.section("http.tls") != nil {
		r.refuse("", "the entry point %s has TLS on port %d, where the gateway has none", r.plain.name, r.HTTPPort)
	}
	r.redirected = r.plain != nil && r.readRedirection(r.plain, all)
	if r.secure != nil {
		r.readRedirection(r.secure, all)
	}
	hasDefaults := slices.ContainsFunc(all, func(e *entryPoint) bool { return e.isDefault })
	onPlain, onSecure := r.plain != nil && (r.plain.isDefault || !hasDefaults), r.secure != nil && (r.secure.isDefault || !hasDefaults)
	switch {
	case tls == nil:
		s.HTTPS = route.HTTPSExplicit
	case r.redirected || r.plain == nil:
		s.HTTPS = route.HTTPSAlways
	case !onPlain:
		s.HTTPS = route.HTTPSPreferred
	default:
		s.HTTPS = route.HTTPSOptional
	}
	// The gateway puts a router that names no entry point on both ports.
	switch {
	case r.plain == nil && r.secure == nil:
	case r.plain == nil && tls == nil:
		r.addRedirection(s.Plain.Names[0], "https", portText(r.HTTPSPort), options{})
		fallthrough
	case hasDefaults:
		// Refuse if asDefault keeps such routers from both ports, from HTTPS while the ports have different
		// middlewares, or from an HTTP port that does not redirect while HTTPS has no default TLS.
		if !onPlain && !onSecure || !onSecure && !slices.Equal(s.Plain.Middlewares, s.Secure.Middlewares) ||
			!onPlain && tls == nil && r.plain != nil && !r.redirected {
			r.refuse("", "asDefault keeps routers that name no entry point from a port on which the gateway would serve them: "+
				"give each router its entry points, and remove asDefault")
		}
	}
	if tls != nil {
		r.readEntryTLS(tls)
	}
}

// readEntryTLS converts the defaults for TLS of the entry point for HTTPS.
func (r *reader) readEntryTLS(tls options) {
	r.Settings.Issuer = labels.TLSLocal
	if r.defaultResolver = strings.ToLower(tls.take("certresolver")); r.defaultResolver != "" {
		r.Settings.Issuer = labels.TLSACME
		r.addWildcards(tls, "domains")
	}
	if name := strings.TrimSuffix(strings.ToLower(tls.take("options")), "@file"); name != "" && name != "default" {
		if refusal, defined := r.tlsOptions[name]; !defined {
			r.refuse("", "the entry point %s has the TLS options %s, which no file defines and which may ask for client certificates", r.secure.name, name)
		} else if refusal.Reason != "" {
			r.refuse(refusal.Flag, "%s, and the entry point %s has them", refusal.Reason, r.secure.name)
		}
	}
	r.ignored = append(r.ignored, tls.names("entrypoints."+r.secure.name+".http.tls.")...)
}

// readRedirection converts the redirection of an entry point, and reports whether it sends all requests to HTTPS.
func (r *reader) readRedirection(e *entryPoint, all []*entryPoint) bool {
	o := e.options.section("http.redirections.entrypoint")
	to := strings.ToLower(o.take("to"))
	if to == "" {
		return false
	}
	port, scheme := strings.TrimPrefix(to, ":"), cmp.Or(strings.ToLower(o.take("scheme")), "https")
	if i := slices.IndexFunc(all, func(other *entryPoint) bool { return other.name == to }); i >= 0 && all[i] == r.secure {
		port = portText(r.HTTPSPort)
	} else if i >= 0 {
		port = all[i].port
	}
	return r.addRedirection(e.name, scheme, port, o) && scheme == "https"
}

// addRedirection adds a router that redirects the requests of an entry point, and reports whether it comes before all others.
func (r *reader) addRedirection(entry, scheme, port string, o options) (first bool) {
	name, priority := "entrypoint-"+entry, o.take("priority")
	if n, err := strconv.ParseInt(priority, 10, 64); err != nil || n >= 1<<31-2 { // not set, or at least the default of Traefik 2
		priority, first = redirectPriority, true
	}
	redirect := options{"redirectscheme.scheme": scheme, "redirectscheme.permanent": strconv.FormatBool(o.boolean("permanent", true))}
	if scheme+":"+port != "https:443" && scheme+":"+port != "http:80" {
		redirect["redirectscheme.port"] = port
	}
	r.add(middlewares, name, redirect)
	r.add(routers, name, options{"rule": "PathPrefix(`/`)", "entrypoints": entry, "priority": priority, "middlewares": name, "service": noService})
	return first
}

func portText(port uint16) string { return strconv.Itoa(int(port)) }

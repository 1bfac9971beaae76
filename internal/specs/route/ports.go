package route

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// choosePorts sets the ports of a router's route, and reports whether it has one.
func (c *compilation) choosePorts(u *unit, r Router, middlewares []Middleware, route *Route) bool {
	if r.Claim.Host != "" { // from skep.http.host: on HTTP and, unless TLS is off, on HTTPS with a redirect to it
		route.HTTP, route.HTTPS, route.ToHTTPS = true, r.Issuer != "", r.Issuer != ""
		return true
	}
	route.HTTP, route.HTTPS = c.entryPoints(u, r)
	redirects, tlsLabel := slices.ContainsFunc(middlewares, redirectsAll), r.Choice
	switch mode := c.settings.HTTPS; {
	case r.Issuer != "" && route.HTTP && !route.HTTPS:
		u.problem("router %s is not served, because it asks for TLS on the port for HTTP: give it an entry point for HTTPS", r.Name)
		return false
	case r.Issuer != "":
		route.HTTP = false
	case route.HTTP && !route.HTTPS && mode == HTTPSAlways && tlsLabel != labels.TLSOff:
		// Nothing is lost, and so no problem reported, if the router redirects anyway or another one has the same rule.
		if !redirects && !slices.ContainsFunc(u.Config.Routers, func(o Router) bool { return o.Name != r.Name && sameRule(o, r) }) {
			u.problem("router %s is not served, because the gateway redirects all HTTP (--https always): give it an entry point for HTTPS", r.Name)
		}
		return false
	case route.HTTP && route.HTTPS:
		c.chooseForBoth(u, r, middlewares, route)
	// In this mode Traefik's entry point has no TLS, so there a router without a label for TLS got no TLS connections.
	// On HTTPS it therefore yields to other routers, unless it protects something.
	case mode == HTTPSExplicit:
		route.Yields = route.HTTPS && (onlyRedirects(middlewares) || !slices.ContainsFunc(middlewares, Guards))
	}
	return route.HTTP || route.HTTPS
}

// chooseForBoth applies Settings.HTTPS to a router that is on both ports and has no label for TLS.
func (c *compilation) chooseForBoth(u *unit, r Router, middlewares []Middleware, route *Route) {
	mode := c.settings.HTTPS
	hasTLSTwin := slices.ContainsFunc(u.Config.Routers, func(o Router) bool { return o.Issuer != "" && sameRule(o, r) })
	switch tlsLabel := r.Choice; {
	case tlsLabel == labels.TLSOff:
		mode = HTTPSExplicit
	case tlsLabel != "" && mode != HTTPSOptional:
		mode = HTTPSPreferred
	}
	// In Traefik such a router gets TLS connections only if the entry point has TLS. Where that is not known, a router
	// with guards keeps its priority on HTTPS, so that its password check applies in either case. A router always yields
	// on HTTPS if it only redirects there, or if another one with the same rule asks for TLS.
	guards := slices.ContainsFunc(middlewares, Guards)
	route.Yields = onlyRedirects(middlewares) || hasTLSTwin || !guards && mode != HTTPSAlways && mode != HTTPSOptional
	route.ToHTTPS = mode == HTTPSAlways || mode == HTTPSPreferred
	// Even in the mode explicit the router is on HTTPS if its service has skep.http.host: such a host may be served on
	// HTTPS, and the router may protect one of its paths.
	route.HTTPS = mode != HTTPSExplicit || len(u.Config.options.HTTPHost) > 0
}

func sameRule(a, b Router) bool { return a.Claim == b.Claim && a.Rule.String() == b.Rule.String() }

// RedirectsToHTTPS reports whether a middleware may redirect HTTP to HTTPS.
func RedirectsToHTTPS(m Middleware) bool {
	switch m := m.(type) {
	case *SSLRedirect:
		return true
	case *RedirectRegex:
		return strings.HasPrefix(m.Replacement, "https")
	}
	return redirectsAll(m)
}

// redirectsAll reports whether a middleware redirects each request on HTTP to HTTPS, whatever the settings are.
func redirectsAll(m Middleware) bool {
	redirect, is := m.(*RedirectScheme)
	return is && redirect.Scheme == "https"
}

// onlyRedirects reports whether middlewares redirect to HTTPS and do not check who the client is.
func onlyRedirects(middlewares []Middleware) bool {
	return slices.ContainsFunc(middlewares, RedirectsToHTTPS) && !slices.ContainsFunc(middlewares, func(m Middleware) bool {
		switch m.(type) {
		case *BasicAuth, *AllowList, *ForwardAuth:
			return true
		}
		return false
	})
}

// entryPoints returns the ports that the entry points of a router stand for.
func (c *compilation) entryPoints(u *unit, r Router) (http, https bool) {
	plain, secure := c.settings.EntryPoints()
	for _, name := range r.EntryPoints {
		switch {
		case slices.Contains(plain, name):
			http = true
		case slices.Contains(secure, name):
			https = true
		default:
			u.problem("router %s is not served on the entry point %.64q, which is none of %s: if it stands for port 80 or 443, "+
				"name it with `skep gateway update --http-entrypoints` or `--https-entrypoints`; for another port, publish the service's",
				r.Name, name, strings.Join(slices.Concat(plain, secure), ", "))
		}
	}
	return http || len(r.EntryPoints) == 0, https || len(r.EntryPoints) == 0
}

// issuer is a router's choice for the certificate of a name.
type issuer struct {
	name string
	weak bool // the router only yields to others, and has no label for TLS
}

// beats reports whether i replaces other, which is zero if no router has chosen yet. A weak choice loses to one that is
// not. Among equals ACME wins, since a trusted certificate is never worse than a local one.
func (i issuer) beats(other issuer) bool {
	if other.name == "" || i.weak != other.weak {
		return other.name == "" || other.weak
	}
	return i.name == labels.TLSACME
}

// askForCertificates records the names that need a certificate for a router on HTTPS, and its choice of their issuer.
func (c *compilation) askForCertificates(u *unit, r Router, route Route) {
	tlsLabel := r.Choice
	// Nothing asks for TLS: neither a label, nor an entry point, nor the gateway's settings.
	unasked := r.Issuer == "" && tlsLabel == "" && len(r.EntryPoints) == 0 && c.settings.HTTPS == ""
	if tlsLabel == labels.TLSOff || unasked {
		return
	}
	names := slices.Clip(r.Domains)
	for _, name := range r.Unordered {
		base, wildcard := strings.CutPrefix(name, "*.")
		switch {
		case !wildcard || !labels.ValidHost(base):
			u.problem("router %s: no certificate can be ordered for %.255q, which is no host name", r.Name, name)
		case cmp.Or(tlsLabel, r.Issuer) == labels.TLSLocal: // no problem is reported: a secret may have the certificate
		case c.settings.CA.Wildcards:
			names = append(names, name)
		default:
			u.problem("router %s: a certificate for %s needs the DNS challenge (skep gateway update --dns); until then each host of the rule gets its own",
				r.Name, name)
		}
	}
	for _, name := range names {
		choice := issuer{name: cmp.Or(tlsLabel, r.Issuer, c.settings.defaultIssuer(name)), weak: tlsLabel == "" && route.Yields}
		if choice.beats(c.issuers[name]) {
			c.issuers[name] = choice
		}
		if choice.name == labels.TLSLocal && labels.ValidSiteHost(name) {
			u.out.Local = append(u.out.Local, name)
		}
		if u.out.Certificates == nil {
			u.out.Certificates = map[string]string{}
		}
		u.out.Certificates[name] = "" // Compile fills it in
	}
}

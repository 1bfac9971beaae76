package route

import (
	"regexp"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// schemeAndHost matches the beginning of a URL, without its port.
var schemeAndHost = regexp.MustCompile(`^(https?://)[^/:]+`)

// redirectToMain makes the routers of the label skep.http.host redirect to the name in skep.http.main-host. A router
// whose path the service does not have at that name keeps its requests, which would otherwise reach another service.
func (p *parser) redirectToMain() {
	main := p.options.HTTPMainHost
	if main == "" {
		return
	}

	paths := map[string]bool{}
	for _, claim := range p.options.HTTPHost {
		if claim.Host == main {
			paths[claim.Path] = true
		}
	}

	redirect := &RedirectRegex{Regex: schemeAndHost, Replacement: "${1}" + main, Permanent: true}
	for i, r := range p.Routers {
		if r.label == labels.HTTPHost && r.Claim.Host != main && (paths[""] || paths[r.Claim.Path]) {
			p.Routers[i].redirect = redirect
		}
	}
}

// firstHost returns the first host name in the label skep.http.host that does not redirect, or "".
func (c *Config) firstHost() string {
	for _, r := range c.Routers {
		if r.Claim.Host != "" && r.redirect == nil {
			return r.Claim.Host
		}
	}

	return ""
}

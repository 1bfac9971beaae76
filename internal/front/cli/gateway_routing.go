package cli

import (
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/route"
)

// routingOptions are the flags of `skep gateway enable` that stand for Traefik's static configuration.
type routingOptions struct {
	route.Settings
}

func (o *routingOptions) add(f *pflag.FlagSet) {
	defaults := route.Defaults()
	plain, secure := defaults.EntryPoints()
	f.StringVar(&o.Expose, "expose", defaults.Expose, `Serve Traefik's labels of services with traefik.enable=true ("enabled"), or of "all"`)
	f.StringSliceVar(&o.Constraints, "serve-label", nil, `Serve Traefik's labels only of services with one of these labels (KEY=VALUE), or "any"`)
	f.StringVar(&o.HTTPS, "https", defaults.HTTPS, `Use of HTTPS by routers without a label for TLS ("always", "preferred", "optional", "explicit")`)
	f.StringVar(&o.Issuer, "default-tls", "", `Source of certificates for routers without a label for TLS ("acme", "local")`)
	f.StringSliceVar(&o.Plain.Names, "http-entrypoints", plain, "Names of Traefik's entry points that stand for the HTTP port")
	f.StringSliceVar(&o.Secure.Names, "https-entrypoints", secure, "Names of Traefik's entry points that stand for the HTTPS port")
	f.StringSliceVar(&o.Plain.Middlewares, "http-middlewares", nil, "Middlewares that run first for each router on the HTTP port")
	f.StringSliceVar(&o.Secure.Middlewares, "https-middlewares", nil, "Middlewares that run first for each router on the HTTPS port")
	f.StringSliceVar(&o.TLSOptions, "ignore-tls-options", nil, "Serve routers with these TLS options of Traefik's, without applying the options")
}

// apply changes the settings for which flags were given.
func (o *routingOptions) apply(s *route.Settings, flags *pflag.FlagSet) {
	for name, set := range map[string]func(){
		"expose":             func() { s.Expose = o.Expose },
		"serve-label":        func() { s.Constraints = o.Constraints },
		"https":              func() { s.HTTPS = o.HTTPS },
		"default-tls":        func() { s.Issuer = o.Issuer },
		"http-entrypoints":   func() { s.Plain.Names = traefikNames(o.Plain.Names) },
		"https-entrypoints":  func() { s.Secure.Names = traefikNames(o.Secure.Names) },
		"http-middlewares":   func() { s.Plain.Middlewares = traefikNames(o.Plain.Middlewares, "@docker", "@swarm") },
		"https-middlewares":  func() { s.Secure.Middlewares = traefikNames(o.Secure.Middlewares, "@docker", "@swarm") },
		"ignore-tls-options": func() { s.TLSOptions = traefikNames(o.TLSOptions, "@file") },
	} {
		if flags.Changed(name) {
			set()
		}
	}
}

// traefikNames returns names as package route compares them: in lower case, and without the suffixes of some providers.
func traefikNames(names []string, providers ...string) []string {
	names = slices.Clone(names)
	for i := range names {
		names[i] = strings.ToLower(strings.TrimSpace(names[i]))
		for _, provider := range providers {
			names[i] = strings.TrimSuffix(names[i], provider)
		}
	}
	return names
}

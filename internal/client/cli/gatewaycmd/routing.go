package gatewaycmd

import (
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/client/migrate/traefik"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// routingOptions are the flags of `skep gateway enable` that stand for Traefik's static configuration.
type routingOptions struct {
	route.Settings
	files   []string
	dynamic *traefik.Setup // of the files; nil without the flag
}

func (o *routingOptions) add(f *pflag.FlagSet) {
	defaults := route.Defaults()
	plain, secure := defaults.EntryPoints()
	f.StringVar(&o.Expose, "expose", defaults.Expose, `Services whose Traefik labels are served: "enabled" (those with traefik.enable=true) or "all"`)
	f.StringSliceVar(&o.Constraints, "serve-label", nil, `Serve Traefik's labels only of services with one of these labels (KEY=VALUE), or "any"`)
	f.StringVar(&o.HTTPS, "https", defaults.HTTPS, `Use of HTTPS by Traefik routers without a tls label ("always", "preferred", "optional", "explicit")`)
	f.StringVar(&o.Issuer, "default-tls", "",
		`Source of certificates for Traefik routers without a tls label: "acme" or "local" (default: acme, or local for names that the CA cannot certify)`)
	f.StringSliceVar(&o.Plain.Names, "http-entrypoints", plain, "Names of Traefik's entry points that stand for the HTTP port")
	f.StringSliceVar(&o.Secure.Names, "https-entrypoints", secure, "Names of Traefik's entry points that stand for the HTTPS port")
	f.StringSliceVar(&o.Plain.Middlewares, "http-middlewares", nil, "Middlewares that run first for each router on the HTTP port")
	f.StringSliceVar(&o.Secure.Middlewares, "https-middlewares", nil, "Middlewares that run first for each router on the HTTPS port")
	f.StringVar(&o.AllowLists, "allow-lists", defaults.AllowLists,
		`Address that Traefik's ipallowlist and ClientIP match: "peer" (of the connection) or "client" (behind trusted proxies)`)
	f.StringArrayVar(&o.files, "middlewares", nil, `File with Traefik's dynamic configuration, for middlewares NAME@file; "" removes them`)
	f.StringSliceVar(&o.TLSOptions, "ignore-tls-options", nil, "Serve routers that name these Traefik TLS options, and ignore the options")
}

// apply changes the settings for which flags were given.
func (o *routingOptions) apply(s *route.Settings, flags *pflag.FlagSet) {
	for name, set := range map[string]func(){
		"expose":             func() { s.Expose = o.Expose },
		"serve-label":        func() { s.Constraints = o.Constraints },
		"https":              func() { s.HTTPS = o.HTTPS },
		"allow-lists":        func() { s.AllowLists = o.AllowLists },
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
	if o.dynamic != nil && !flags.Changed("ignore-tls-options") {
		s.TLSOptions = o.dynamic.Settings.TLSOptions
	}
}

// readFiles converts the files of --middlewares, and warns about what the gateway does not take from them.
func (o *routingOptions) readFiles(warnings io.Writer, flags *pflag.FlagSet) (err error) {
	if !flags.Changed("middlewares") {
		return nil
	}
	o.dynamic, err = traefik.ReadDynamic(slices.DeleteFunc(o.files, func(name string) bool { return name == "" }), readBounded)
	if err != nil {
		return fmt.Errorf("--middlewares: %w", err)
	}
	for _, r := range o.dynamic.Refusals {
		if r.Flag == "" {
			return fmt.Errorf("--middlewares: %s: keep Traefik, or remove them from the file", sanitize.Line(r.Reason))
		} else if !flags.Changed(r.Flag) {
			return fmt.Errorf("--middlewares: %s: accept that with --%s default", sanitize.Line(r.Reason), r.Flag)
		}
	}
	notes := slices.Concat(o.dynamic.Lost, o.dynamic.Notes)
	for _, c := range o.dynamic.Certificates {
		notes = append(notes, fmt.Sprintf("the certificate of %s is left out: cat CHAIN KEY | skep secret create --label %s=true NAME -", c.File, labels.GatewayCert))
	}
	for _, note := range notes {
		fmt.Fprintln(warnings, "--middlewares:", sanitize.Line(note))
	}
	return nil
}

func readBounded(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, traefik.MaxFile+1))
	if len(data) > traefik.MaxFile {
		return nil, fmt.Errorf("%s has more than %d KB", name, traefik.MaxFile>>10)
	}
	return data, err
}

// applyLabels replaces the labels of the gateway's service that came from files, if files were given.
func (o *routingOptions) applyLabels(gateway map[string]string) {
	if o.dynamic != nil {
		maps.DeleteFunc(gateway, func(name, _ string) bool { return traefik.FromFile(name) })
		maps.Copy(gateway, o.dynamic.Labels)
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

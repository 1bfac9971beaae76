package route

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Settings hold what the static configuration of Traefik holds.
type Settings struct {
	// Expose is ExposeEnabled or ExposeAll. If it is empty, all services are exposed.
	Expose string `json:",omitempty"`
	// Constraints are labels KEY=VALUE, of which a service needs one, or AnyConstraint. If there are none, a service
	// is served unless it has the label traefik.constraint-label.
	Constraints []string `json:",omitempty"`
	// HTTPS is HTTPSAlways, HTTPSPreferred, HTTPSOptional or HTTPSExplicit. If it is empty, a router without a label for
	// TLS is served on both ports, and gets a certificate only if it names its entry points.
	HTTPS string `json:",omitempty"`
	// Issuer is labels.TLSACME or labels.TLSLocal, for routers on HTTPS that have no label for TLS. If it is empty, ACME
	// is used for the names that the CA can certify.
	Issuer string `json:",omitempty"`
	// Plain and Secure are the ports for HTTP and HTTPS.
	Plain  Port `json:",omitzero"`
	Secure Port `json:",omitzero"`
	// TLSOptions are the names of Traefik's options for TLS that routers may have, besides "default". The gateway does not
	// apply them, so they must not be for client certificates.
	TLSOptions []string `json:",omitempty"`
	// AllowLists is TestPeer or TestClient: the address that ipallowlist and ClientIP test. If it is empty, they test the client.
	AllowLists string `json:",omitempty"`

	// CA follows from other settings of the gateway.
	CA Authority `json:"-"`
	// Services are the names of all services, also of those that are no Source.
	Services []string `json:"-"`
}

// Port has what Traefik's entry points of one port have.
type Port struct {
	// Names are in lower case. If there are none, the usual ones count.
	Names []string `json:",omitempty"`
	// Direct means that no proxy is trusted on this port.
	Direct bool `json:",omitempty"`
	// Middlewares run before those of each router.
	Middlewares []string `json:",omitempty"`
}

// Authority says which certificates the gateway can order.
type Authority struct {
	None      bool
	Public    bool // no private names
	Wildcards bool
}

// Values of Settings.Expose: only services with traefik.enable=true, or all that do not say false.
const (
	ExposeEnabled = "enabled"
	ExposeAll     = "all"
)

// Values of Settings.AllowLists. They differ behind a trusted proxy, which is the peer.
const (
	TestPeer   = "peer"
	TestClient = "client"
)

// AnyConstraint in Settings.Constraints serves services whatever their labels are.
const AnyConstraint = "any"

const constraintLabel = "traefik.constraint-label"

// Values of Settings.HTTPS. They differ for routers that have no label for TLS.
const (
	HTTPSAlways    = "always"    // as HTTPSPreferred, and routers that name only the port for HTTP are not served
	HTTPSPreferred = "preferred" // a router on both ports gets a certificate, and HTTP redirects to HTTPS
	HTTPSOptional  = "optional"  // it gets a certificate, and is served on both ports
	HTTPSExplicit  = "explicit"  // it is served on HTTP only
)

// Defaults returns the settings of a new gateway.
func Defaults() Settings {
	return Settings{Expose: ExposeEnabled, HTTPS: HTTPSPreferred, AllowLists: TestPeer}
}

// EntryPoints returns the names of the entry points for HTTP and for HTTPS.
func (s *Settings) EntryPoints() (plain, secure []string) {
	if plain = s.Plain.Names; len(plain) == 0 {
		plain = []string{"web", "http"}
	}
	if secure = s.Secure.Names; len(secure) == 0 {
		secure = []string{"websecure", "https", "web-secure", "web-secured"}
	}
	return plain, secure
}

// maxSettings bounds each list of the Settings.
const maxSettings = 100

// Validate returns an error for settings that Compile cannot apply.
func (s *Settings) Validate() error {
	plain, secure := s.EntryPoints()
	for _, name := range plain {
		if slices.Contains(secure, name) {
			return errs.Invalidf("the entry point %.255q cannot be for both HTTP and HTTPS", name)
		}
	}
	for _, names := range [][]string{plain, secure, s.Plain.Middlewares, s.Secure.Middlewares, s.TLSOptions} {
		invalid := func(name string) bool { return name == "" || len(name) > 255 || name != strings.ToLower(name) }
		if len(names) > maxSettings || slices.ContainsFunc(names, invalid) {
			return errs.Invalidf("a list of entry points, middlewares or TLS options has at most %d names in lower case", maxSettings)
		}
	}
	for i, c := range s.Constraints {
		if key, _, has := strings.Cut(c, "="); i == maxSettings || c != AnyConstraint && (!has || key == "") {
			return errs.Invalidf("a served label is KEY=VALUE or %q, not %.255q, and there are at most %d", AnyConstraint, c, maxSettings)
		}
	}
	return cmp.Or(
		oneOf("the services to expose", s.Expose, ExposeEnabled, ExposeAll),
		oneOf("the use of HTTPS", s.HTTPS, HTTPSAlways, HTTPSPreferred, HTTPSOptional, HTTPSExplicit),
		oneOf("the address that allow lists test", s.AllowLists, TestPeer, TestClient),
		oneOf("the default source of certificates", s.Issuer, labels.TLSACME, labels.TLSLocal))
}

func oneOf(what, value string, words ...string) error {
	if value != "" && !slices.Contains(words, value) {
		return errs.Invalidf("%s must be one of %s, not %.255q", what, strings.Join(words, ", "), value)
	}
	return nil
}

// whyHidden returns why the labels traefik.… of a service are not served, or "".
func (s *Settings) whyHidden(c *Config) string {
	if c.gateway {
		return ""
	}
	value, constrained := c.labels[constraintLabel]
	matches := slices.ContainsFunc(s.Constraints, func(constraint string) bool {
		key, want, _ := strings.Cut(constraint, "=")
		got, found := c.labels[key]
		return constraint == AnyConstraint || found && got == want
	})
	_, enabled := traefikEnabled(c.labels) // only an explicit label counts here
	enabled = enabled || len(c.options.HTTPHost) > 0
	command := fmt.Sprintf("`skep gateway update --serve-label %s`", strings.Join(append(slices.Clip(s.Constraints), constraintLabel+"="+value), ","))
	switch {
	case matches:
	case constrained:
		return fmt.Sprintf("it has %s=%s, which may be meant for an inner proxy: if it is for the public, run %s", constraintLabel, value, command)
	case len(s.Constraints) > 0:
		return fmt.Sprintf("the gateway serves only services with the label %s: add it", strings.Join(s.Constraints, " or "))
	}

	if !enabled && s.Expose == ExposeEnabled {
		return "it lacks the label traefik.enable=true: add it, or run `skep gateway update --expose all`"
	}
	return ""
}

// defaultIssuer returns the issuer for a name of a router that has no label for TLS.
func (s *Settings) defaultIssuer(name string) string {
	if s.Issuer == "" && (s.CA.None || s.CA.Public && !labels.PublicHost(name)) {
		return labels.TLSLocal
	}
	return cmp.Or(s.Issuer, labels.TLSACME)
}

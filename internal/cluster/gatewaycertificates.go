package cluster

import (
	"cmp"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// CertificateSettings are the part of the GatewaySettings about ordering certificates.
type CertificateSettings struct {
	// Directory is the URL of the ACME authority. If it is empty, no certificates are ordered.
	Directory string `json:",omitempty"`
	Email     string `json:",omitempty"`
	// DirectoryCA verifies the authority, in PEM. If it is empty, the CAs of the host do.
	DirectoryCA string `json:",omitempty"`
	// Profile is the kind of certificate to order. If it is empty, the authority chooses.
	Profile string `json:",omitempty"`
	// EABKeyID names an external account at the authority, and EABSecret the secret with its key.
	EABKeyID  string      `json:",omitempty"`
	EABSecret string      `json:",omitempty"`
	DNS       DNSSettings `json:",omitzero"`
	// Dashboard is the host name at which browsers open the dashboard. The gateway orders its certificate, which the
	// managers serve too.
	Dashboard string `json:",omitempty"`
}

// UnroutedNames returns the host names and wildcards that are ordered whether or not a route has them.
func (s CertificateSettings) UnroutedNames() []string {
	if s.Dashboard == "" {
		return s.DNS.Wildcards
	}
	return append(slices.Clip(s.DNS.Wildcards), s.Dashboard)
}

// DNSSettings configure the DNS provider and the DNS challenge. They are zero if there is no provider.
type DNSSettings struct {
	Provider string `json:",omitempty"` // DNSRFC2136, DNSCloudflare or DNSImage
	Image    string `json:",omitempty"`
	Secret   string `json:",omitempty"` // name of the secret with the credentials
	// Server is HOST[:PORT] for DNSRFC2136. For DNSCloudflare it is the URL of the API, or empty.
	Server string `json:",omitempty"`
	// Resolvers find zones and check records. If there are none, those of the node do.
	Resolvers []string `json:",omitempty"`
	// Zones are the domains whose names use the challenge. If there are none, all names do.
	Zones []string `json:",omitempty"`
	// Wildcards are ordered whether or not a route has them.
	Wildcards []string      `json:",omitempty"`
	Timeout   time.Duration `json:",omitempty"` // see Wait
	// RecordsOnly means that the provider is used for EntrySettings.Records, and not for challenges.
	RecordsOnly bool `json:",omitempty"`
}

// Values of DNSSettings.Provider.
const (
	DNSRFC2136    = "rfc2136"
	DNSCloudflare = "cloudflare"
	DNSImage      = "image"
)

// Wait returns the time limit for the propagation of a record, and for each job.
func (s DNSSettings) Wait() time.Duration { return cmp.Or(s.Timeout, 5*time.Minute) }

// Challenge reports whether certificates are ordered with the DNS challenge.
func (s DNSSettings) Challenge() bool { return s.Provider != "" && !s.RecordsOnly }

// Covers reports whether a host name or wildcard is in one of the Zones.
func (s DNSSettings) Covers(name string) bool {
	return len(s.Zones) == 0 || slices.ContainsFunc(s.Zones, func(zone string) bool { return strings.HasSuffix("."+name, "."+zone) })
}

func (s DNSSettings) validate() error {
	const maxNames, maxResolvers = 100, 8
	if len(s.Zones) > maxNames || len(s.Wildcards) > maxNames || len(s.Resolvers) > maxResolvers || s.Timeout < 0 || s.Timeout > time.Hour {
		return errs.Invalidf("the DNS challenge takes at most %d zones, %[1]d wildcards, %d resolvers and a timeout of an hour", maxNames, maxResolvers)
	}
	if s.RecordsOnly && len(s.Zones)+len(s.Wildcards) > 0 {
		return errs.Invalidf("--wildcard and --dns-zone need --dns-challenge")
	}
	for _, zone := range s.Zones {
		if !labels.ValidHost(zone) {
			return errs.Invalidf("--dns-zone: %.255q is no domain name; a zone includes all names below it", zone)
		}
	}
	for _, name := range s.Wildcards {
		if base, found := strings.CutPrefix(name, "*."); !found || !labels.ValidHost(base) || !s.Covers(name) {
			return errs.Invalidf("--wildcard: %.255q must be *.DOMAIN, and within --dns-zone if that is set", name)
		}
	}
	for _, server := range s.Resolvers {
		if !validServer(server) {
			return errs.Invalidf("--dns-resolver: %.255q is not HOST[:PORT]", server)
		}
	}
	return s.validateProvider()
}

func (s DNSSettings) validateProvider() error {
	switch s.Provider {
	case "":
		if s.Image+s.Secret+s.Server != "" || len(s.Resolvers)+len(s.Zones)+len(s.Wildcards) > 0 || s.Timeout != 0 {
			return errs.Invalidf("--wildcard and the options --dns-… need --dns")
		}
	case DNSRFC2136:
		if s.Secret == "" || !validServer(s.Server) {
			return errs.Invalidf("--dns rfc2136 needs --dns-server HOST[:PORT], and --dns-secret with the TSIG key")
		}
	case DNSCloudflare:
		u, err := url.Parse(s.Server)
		// The API token goes to this URL, so plain HTTP is allowed only on loopback. An empty one means Cloudflare's own.
		safe := s.Server == "" || err == nil && u.Host != "" && u.User == nil && (u.Scheme == "https" || u.Scheme == "http" && net.ParseIP(u.Hostname()).IsLoopback())
		if s.Secret == "" || !safe {
			return errs.Invalidf("--dns cloudflare needs --dns-secret with an API token; --dns-server must be empty or the https:// URL of the API")
		}
	case DNSImage:
		if !strings.ContainsAny(s.Image, "/:") {
			return errs.Invalidf("--dns: %.255q is neither rfc2136, cloudflare nor an image with a tag or a repository", s.Image)
		}
		if s.Server != "" {
			return errs.Invalidf("--dns-server has no effect on an image: put its settings into --dns-secret")
		}
	default:
		return errs.Invalidf("unknown DNS provider %.64q", s.Provider)
	}
	return nil
}

// validServer reports whether an address is HOST[:PORT].
func validServer(address string) bool {
	if host, port, err := net.SplitHostPort(address); err == nil {
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return false
		}
		address = host
	}
	return net.ParseIP(address) != nil || labels.ValidHost(strings.ToLower(strings.TrimSuffix(address, ".")))
}

// LockHolder returns the Holder of a GatewayLock. It includes the authenticated node, so that no other node can act as
// the holder.
func LockHolder(node, gateway string) string { return node + "/" + gateway }

func (s CertificateSettings) validate() error {
	if u, err := url.Parse(s.Directory); s.Directory != "" && (err != nil || u.Scheme != "https" || u.Host == "") {
		return errs.Invalidf("the ACME directory must be a URL that begins with https://, not %.255q", s.Directory)
	}
	if s.Email != "" && (!strings.Contains(s.Email, "@") || strings.ContainsAny(s.Email, " \n")) {
		return errs.Invalidf("%.255q is not an e-mail address", s.Email)
	}
	if (s.EABKeyID == "") != (s.EABSecret == "") || len(s.EABKeyID) > 255 || len(s.Profile) > 255 {
		return errs.Invalidf("--acme-eab-id and --acme-eab-secret need each other, and an id or a profile has at most 255 bytes")
	}
	if s.Directory == "" && (s.Profile+s.EABKeyID+s.Dashboard != "" || s.DNS.Challenge()) {
		return errs.Invalidf("--dns without --records, --dns-challenge, --acme-profile, --acme-eab-id and --dashboard-name have no effect with --no-acme")
	}
	if s.Dashboard != "" && (!labels.ValidHost(s.Dashboard) || net.ParseIP(s.Dashboard) != nil) {
		return errs.Invalidf("--dashboard-name: %.255q is no DNS name", s.Dashboard)
	}
	return s.DNS.validate()
}

// authority returns which certificates the gateway can order.
func (s CertificateSettings) authority() route.Authority {
	u, err := url.Parse(s.Directory)
	return route.Authority{None: s.Directory == "", Public: err == nil && labels.PublicAuthority(u.Hostname()), Wildcards: s.DNS.Challenge()}
}

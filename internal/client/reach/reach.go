// Package reach checks from the user's computer whether visitors reach a site. The swarm cannot know that: its own checks
// pass neither public DNS nor the firewall of a cloud. No request has credentials.
package reach

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/client/sshconn"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/gatewayapi/visit"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// The ports of URLs.
const (
	httpPort  uint16 = 80
	httpsPort uint16 = 443
)

// maxAddrs is the number of a name's addresses that are tried.
const maxAddrs = 4

// Outcome says how far a check has come.
type Outcome string

// The outcomes. docs/reference/site-checks.md describes them.
const (
	NoRecord      Outcome = "no-record"
	NoLookup      Outcome = "no-lookup"
	Elsewhere     Outcome = "elsewhere"
	Timeout       Outcome = "timeout"
	Refused       Outcome = "refused"
	NoRoute       Outcome = "no-route"
	NoCertificate Outcome = "no-certificate"
	Untrusted     Outcome = "untrusted"
	Unanswered    Outcome = "unanswered"
	Answered      Outcome = "answered"

	connected Outcome = "" // the check has reached the swarm, and requested no page yet
)

// Result is what a check has found.
type Result struct {
	URL     string
	Outcome Outcome
	Address netip.Addr `json:",omitzero"`
	Status  int        `json:",omitempty"`
	// ClosedPorts are those of 80 and 443 that were tried, and have accepted no connection.
	ClosedPorts []uint16 `json:",omitempty"`
	// Text is a sentence about the result, and Advice has what to do.
	Text   string
	Advice []string `json:",omitempty"`

	issuer string // of a certificate that is Untrusted
}

// Site is a URL of a service.
type Site struct {
	skepapi.RoutedURL
	Service, Stack string // Stack is empty for a service that is in none

	url *url.URL
}

// SiteAt returns a site for a check. It returns false if the URL stands for many host names.
func SiteAt(u skepapi.RoutedURL, service, stack string) (_ Site, ok bool) {
	parsed, err := url.Parse(u.URL)
	if err != nil || !labels.ValidSiteHost(parsed.Host) {
		return Site{}, false
	}

	return Site{RoutedURL: u, Service: service, Stack: stack, url: parsed}, true
}

// Host returns the host name of the site.
func (s Site) Host() string { return s.url.Host }

func (s Site) port() uint16 {
	if s.url.Scheme == "https" {
		return httpsPort
	}

	return httpPort
}

func (s Site) awaitsCertificate() bool { return s.Certificate != nil && s.Certificate.Expires.IsZero() }

// Checker checks the sites of one swarm.
type Checker struct {
	network *Network
	gateway skepapi.GatewayStatus
	// addrs are those at which the swarm should answer. They are empty if the client may not see them.
	addrs []netip.Addr
	// former and present are valid if a lone server publishes former, but this computer finds it only at present.
	former, present netip.Addr
}

// NewChecker returns a checker for the swarm that the client reaches at endpoint.
func NewChecker(ctx context.Context, network *Network, gateway skepapi.GatewayStatus, endpoint string) *Checker {
	c := &Checker{network: network, gateway: gateway, addrs: slices.Clone(gateway.PublishedAddrs)}

	isPublic4 := func(a netip.Addr) bool { return a.Is4() && cluster.IsPublicAddr(a) }
	published := slices.IndexFunc(c.addrs, isPublic4)
	login, err := url.Parse(endpoint)
	overSSH := err == nil && login.Scheme == "ssh"
	if !overSSH || published < 0 || len(gateway.Nodes) != 1 || !c.HasUsualPorts() {
		return c
	}

	logins, _ := network.Resolve(ctx, sshconn.Resolve(ctx, login).Hostname()) // only a jump host may know the name
	present := slices.IndexFunc(logins, isPublic4)
	if present < 0 || slices.ContainsFunc(logins, c.Owns) {
		return c
	}

	// A server may have one address for ssh, and another for visitors.
	limited, cancel := context.WithTimeout(ctx, connectTime)
	defer cancel()
	if !network.Dial.IsGateway(limited, netip.AddrPortFrom(c.addrs[published], httpPort)) {
		c.former, c.present = c.addrs[published], logins[present]
		c.addrs[published] = c.present
	}

	return c
}

// HasUsualPorts reports whether the gateway listens at the ports of its URLs. Others are for a proxy in front of it.
func (c *Checker) HasUsualPorts() bool {
	return c.gateway.Settings.HTTPPort == httpPort && c.gateway.Settings.HTTPSPort == httpsPort
}

// Owns reports whether the swarm should answer at an address.
func (c *Checker) Owns(addr netip.Addr) bool { return slices.Contains(c.addrs, addr) }

// isForeign reports whether nothing is known that leads from an address to the swarm. NAT may lead to a swarm that has no
// public address, and a proxy to one that trusts any.
func (c *Checker) isForeign(addr netip.Addr) bool {
	behindNAT := cluster.IsPublicAddr(addr) && !slices.ContainsFunc(c.addrs, cluster.IsPublicAddr)
	behindProxy := len(c.gateway.Settings.TrustedProxies) > 0

	return len(c.addrs) > 0 && !c.Owns(addr) && !behindNAT && !behindProxy
}

// Visit requests a site as a browser does.
func (c *Checker) Visit(ctx context.Context, site Site) Result {
	r := c.connect(ctx, site, true /* withHTTP */)
	if r.Outcome == connected {
		c.request(ctx, site, &r)
	}

	return c.describe(site, r)
}

// Obstacle returns what keeps this computer from the gateway of a site, or nil. It requests no page, which would wake an
// idle service. A name without a record is no obstacle, since only its visitors may know it.
func (c *Checker) Obstacle(ctx context.Context, site Site) *Result {
	r := c.connect(ctx, site, false /* withHTTP */)
	if slices.Contains([]Outcome{connected, NoRecord, NoLookup}, r.Outcome) {
		return nil
	}

	return new(c.describe(site, r))
}

// connect finds out whether the port of a site leads to a gateway. It also tries the port for HTTP, which it awaits only
// with withHTTP or after a failure.
func (c *Checker) connect(ctx context.Context, site Site, withHTTP bool) Result {
	r, addrs := c.resolve(ctx, site)
	if r.Outcome != connected {
		return r
	}

	var group sync.WaitGroup
	var plain connection
	plainCtx, cancelPlain := context.WithCancel(ctx)
	defer cancelPlain()
	if site.port() != httpPort {
		group.Go(func() { plain = c.network.connect(plainCtx, addrs, httpPort) })
	}

	own := c.network.connect(ctx, addrs, site.port())
	if own.failure == "" && !withHTTP {
		cancelPlain()
	}
	group.Wait()

	r.Address, r.Outcome = own.addr, own.failure
	if plain.failure != "" && plainCtx.Err() == nil {
		r.ClosedPorts = append(r.ClosedPorts, httpPort)
	}
	if own.failure != "" {
		r.ClosedPorts = append(r.ClosedPorts, site.port())
	}

	if c.isForeign(r.Address) && (own.failure != "" || !c.isGateway(ctx, site, r.Address)) {
		r.Outcome, r.ClosedPorts = Elsewhere, nil
	}

	return r
}

// resolve returns the addresses of a site that are worth a connection, or a result with the reason why there are none.
func (c *Checker) resolve(ctx context.Context, site Site) (Result, []netip.Addr) {
	addrs, err := c.network.Resolve(ctx, site.url.Hostname())
	if dnsErr, is := errors.AsType[*net.DNSError](err); err != nil && (!is || !dnsErr.IsNotFound) {
		return Result{Outcome: NoLookup}, nil
	}
	if len(addrs) == 0 {
		return Result{Outcome: NoRecord}, nil
	}

	own := slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return !c.Owns(a) })
	isStrangers := isExample(site.Host()) && slices.ContainsFunc(addrs, cluster.IsPublicAddr)
	switch {
	case len(own) > 0:
		addrs = own
	case isStrangers && len(c.addrs) == 0:
		return Result{Outcome: NoRecord}, nil
	case isStrangers, addrs[0] == c.former:
		return Result{Outcome: Elsewhere, Address: addrs[0]}, nil
	}

	return Result{}, addrs[:min(len(addrs), maxAddrs)]
}

// isExample reports whether RFC 2606 reserves a name for tests and examples, so that no user has its public record.
func isExample(name string) bool {
	reserved := []string{"test", "example", "invalid", "localhost", "example.com", "example.net", "example.org"}
	return slices.ContainsFunc(reserved, func(domain string) bool { return strings.HasSuffix("."+name, "."+domain) })
}

func (c *Checker) isGateway(ctx context.Context, site Site, addr netip.Addr) bool {
	v, _ := c.get(ctx, addr, site.url.Scheme+"://"+site.Host()+feed.CheckPath)
	return v.Status == http.StatusNoContent
}

// request gets the page of a site at r.Address, and completes r.
func (c *Checker) request(ctx context.Context, site Site, r *Result) {
	v, chain := c.get(ctx, r.Address, site.URL)
	r.Outcome, r.Status = Answered, v.Status

	switch {
	case len(chain) == 0 && site.awaitsCertificate(): // the gateway holds the handshake while it orders one
		r.Outcome = NoCertificate
	case len(chain) > 0 && chain[0].VerifyHostname(site.Host()) != nil:
		r.Outcome = NoCertificate
	case v.Status == 0:
		r.Outcome = Unanswered
	case len(chain) > 0 && !c.trusts(chain):
		r.Outcome, r.issuer = Untrusted, chain[0].Issuer.CommonName
	}
}

func (c *Checker) trusts(chain []*x509.Certificate) bool {
	options := x509.VerifyOptions{Roots: c.network.Roots, Intermediates: x509.NewCertPool()}
	for _, cert := range chain[1:] {
		options.Intermediates.AddCert(cert)
	}

	_, err := chain[0].Verify(options)
	return err == nil
}

// get requests a URL at an address, and also returns the certificates that it has shown. It accepts any, so that the
// status is known even if they are bad.
func (c *Checker) get(ctx context.Context, addr netip.Addr, location string) (feed.Visit, []*x509.Certificate) {
	ctx, cancel := context.WithTimeout(ctx, requestTime)
	defer cancel()

	var chain atomic.Value // a handshake may outlast the request
	transport := &http.Transport{
		DialContext: func(_ context.Context, network, hostPort string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(hostPort) // the transport always names one
			return c.network.Dial(ctx, network, net.JoinHostPort(addr.String(), port))
		},
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true, VerifyConnection: func(s tls.ConnectionState) error {
			chain.Store(s.PeerCertificates)
			return nil
		}},
		TLSHandshakeTimeout: requestTime, DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: 256 << 10,
	}

	v := visit.Client{Transport: transport}.Get(ctx, location).Visit
	certs, _ := chain.Load().([]*x509.Certificate)

	return v, certs
}

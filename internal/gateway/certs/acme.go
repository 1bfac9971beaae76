package certs

import (
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/mholt/acmez/v3/acme"
	"go.uber.org/zap"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/labels"
)

const (
	orderTimeout = 5 * time.Minute
	pollTimeout  = 90 * time.Second // for the authority to validate, and again to issue
	probeTimeout = 10 * time.Second
	probeCache   = time.Minute
)

// acmeAuthority orders certificates with certmagic's issuer. It uses neither certmagic's cache nor its
// maintenance, which retry and poll on each node separately.
type acmeAuthority struct {
	id      string
	public  bool
	issuer  *certmagic.ACMEIssuer
	storage *issuerStorage
	client  *http.Client
	reached atomic.Pointer[time.Time] // the last successful probe
}

// removeRateLimit turns off certmagic's limit of one order a second, with which 2,000 names would take half an hour.
// The queues bound the orders of the swarm, and an authority that refuses one causes a wait.
var removeRateLimit = sync.OnceFunc(func() { certmagic.RateLimitEvents, certmagic.RateLimitEventsWindow = 0, 0 })

func newACMEAuthority(cfg Config, s *storage) (*acmeAuthority, error) {
	removeRateLimit()
	u, err := url.Parse(cfg.Directory)
	if err != nil || u.Scheme != "https" || u.Hostname() == "" {
		return nil, errs.Invalidf("ACME directory %q: must be an https:// URL", cfg.Directory)
	}
	sum := sha256.Sum256([]byte(cfg.Directory))
	log, files := zap.NewNop(), newIssuerStorage(s)
	return &acmeAuthority{
		storage: files,
		id:      hex.EncodeToString(sum[:6]),
		public:  labels.PublicAuthority(u.Hostname()),
		issuer: certmagic.NewACMEIssuer(&certmagic.Config{Storage: files, Logger: log}, certmagic.ACMEIssuer{
			CA:                      cfg.Directory,
			TestCA:                  cfg.Directory, // or certmagic would fill in a staging directory
			Email:                   cfg.Email,
			Agreed:                  true,
			TrustedRoots:            cfg.Roots,
			DisableTLSALPNChallenge: true,
			ListenHost:              "127.0.0.1",
			CertObtainTimeout:       pollTimeout,
			Logger:                  log,
		}),
		client: &http.Client{Timeout: probeTimeout, Transport: &http.Transport{
			Proxy:             http.ProxyFromEnvironment,
			TLSClientConfig:   &tls.Config{RootCAs: cfg.Roots},
			DisableKeepAlives: true,
		}},
	}, nil
}

// start prepares the issuer. Certmagic opens its own listener for challenges unless its port accepts connections,
// so it is given a loopback port that does; the gateway answers with HandleChallenge.
func (a *acmeAuthority) start(ctx context.Context) (stop func(), err error) {
	a.storage.running = ctx
	if a.issuer.Email != "" {
		// PreCheck selects the account of the address.
		if err := a.issuer.PreCheck(ctx, nil, false); err != nil {
			return nil, err
		}
	}
	listener, err := net.Listen("tcp", net.JoinHostPort(a.issuer.ListenHost, "0"))
	if err != nil {
		return nil, err
	}
	a.issuer.AltHTTPPort = listener.Addr().(*net.TCPAddr).Port
	server := &http.Server{Handler: http.NotFoundHandler(), ReadHeaderTimeout: time.Second}
	var wg sync.WaitGroup
	wg.Go(func() { _ = server.Serve(listener) })
	return func() {
		server.Close()
		wg.Wait()
	}, nil
}

// probe checks that this node can reach the directory, so that one that cannot does not take a lock.
func (a *acmeAuthority) probe(ctx context.Context) error {
	if at := a.reached.Load(); at != nil && time.Since(*at) < probeCache {
		return nil
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, a.issuer.CA, nil)
	if err != nil {
		return err
	}
	resp, err := a.client.Do(req)
	if err != nil {
		return err
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers with %s", a.issuer.CA, resp.Status)
	}
	a.reached.Store(new(time.Now()))
	return nil
}

// order places one order and returns the chain in PEM.
func (a *acmeAuthority) order(ctx context.Context, name string, key *ecdsa.PrivateKey) ([]byte, error) {
	var template x509.CertificateRequest
	template.DNSNames, template.IPAddresses = alternativeNames(name)
	der, err := x509.CreateCertificateRequest(rand.Reader, &template, key)
	if err != nil {
		return nil, err
	}
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	issued, err := a.issuer.Issue(ctx, csr)
	if err == nil {
		return issued.Certificate, nil
	}
	if problem, ok := errors.AsType[acme.Problem](err); ok && problem.Detail != "" {
		return nil, fmt.Errorf("the certificate authority refused: %s (%s)", problem.Detail, problem.Type)
	}
	if isNetworkError(err) {
		a.reached.Store(nil)
	}
	return nil, err
}

// isNetworkError reports whether a request to the authority got no response.
func isNetworkError(err error) bool {
	_, ok := errors.AsType[*url.Error](err)
	return ok
}

// renewalWindow returns when the authority wants c to be renewed (RFC 9773).
func (a *acmeAuthority) renewalWindow(ctx context.Context, c *certificate) (acme.RenewalInfo, error) {
	return a.issuer.GetRenewalInfo(ctx, certmagic.Certificate{Certificate: c.Certificate})
}

func alternativeNames(name string) ([]string, []net.IP) {
	if ip := net.ParseIP(name); ip != nil {
		return nil, []net.IP{ip}
	}
	return []string{name}, nil
}

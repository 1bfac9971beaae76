package certs

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	orderTimeout   = 5 * time.Minute  // without the time for DNS
	pollTimeout    = 90 * time.Second // for the authority to validate, and again to issue
	requestTimeout = 30 * time.Second
	probeTimeout   = 10 * time.Second
	probeCache     = time.Minute
	maxResponse    = 1 << 20
	// maxRetryAfter is the longest window of Let's Encrypt's rate limits.
	maxRetryAfter = 7 * 24 * time.Hour
)

// acmeAuthority orders certificates from one ACME directory.
type acmeAuthority struct {
	cfg       Config
	id        string // see certstatus.AuthorityID
	public    bool   // the CA certifies public names only
	storage   *storage
	transport *http.Transport
	reached   atomic.Pointer[time.Time] // the last successful probe
	// accountLock excludes the other queues of this node. The lock in the storage does not, since they have the same
	// holder name.
	accountLock chan struct{}
}

func newACMEAuthority(cfg Config, s *storage) (*acmeAuthority, error) {
	u, err := url.Parse(cfg.Directory)
	if err != nil || u.Scheme != "https" || u.Hostname() == "" {
		return nil, errs.Invalidf("ACME directory %q: must be an https:// URL", cfg.Directory)
	}
	return &acmeAuthority{
		cfg: cfg, id: certstatus.AuthorityID(cfg.Directory), public: labels.PublicAuthority(u.Hostname()), storage: s, accountLock: make(chan struct{}, 1),
		transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: cfg.Roots}, ForceAttemptHTTP2: true, IdleConnTimeout: 30 * time.Second,
			DialContext: cfg.Dial,
		},
	}, nil
}

// retryRecorder is a transport that limits the size of responses, and notes the header Retry-After of the last refusal,
// which acmez drops. It is not safe for concurrent use.
type retryRecorder struct {
	next  http.RoundTripper
	after time.Duration
}

func (r *retryRecorder) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := r.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= http.StatusBadRequest {
		r.after = 0
		if resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusServiceUnavailable {
			r.after = parseRetryAfter(resp.Header.Get("Retry-After"), time.Now())
		}
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponse)
	return resp, nil
}

// parseRetryAfter returns the wait that a header asks for, or zero.
func parseRetryAfter(value string, now time.Time) (wait time.Duration) {
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
		wait = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(value); err == nil {
		wait = at.Sub(now)
	}
	return min(max(wait, 0), maxRetryAfter)
}

func (a *acmeAuthority) newClient(r *retryRecorder) *acme.Client {
	r.next = a.transport
	return &acme.Client{Directory: a.cfg.Directory, UserAgent: "skep", PollTimeout: pollTimeout, HTTPClient: &http.Client{Transport: r, Timeout: requestTimeout}}
}

// probe checks that this node can reach the directory, so that one that cannot does not take a lock.
func (a *acmeAuthority) probe(ctx context.Context) error {
	if at := a.reached.Load(); at != nil && time.Since(*at) < probeCache {
		return nil
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, a.cfg.Directory, nil)
	if err != nil {
		return err
	}
	resp, err := (&http.Client{Transport: a.transport, Timeout: probeTimeout}).Do(req)
	if err != nil {
		return err
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers with %s", a.cfg.Directory, resp.Status)
	}
	a.reached.Store(new(time.Now()))
	return nil
}

// refusal is the error for an order that the authority has refused.
type refusal struct {
	problem    acme.Problem
	retryAfter time.Duration // zero unless the authority has named a wait
}

func (r refusal) Error() string {
	text := fmt.Sprintf("the CA refused: %s (%s)", r.problem.Detail, r.problem.Type)
	if r.problem.Type == acme.ProblemTypeRateLimited {
		text += "; this is a rate limit: many new names of one domain need a wildcard (skep gateway update --wildcard)"
	}
	return text
}

// order places one order and returns the chain in PEM. If dns is nil, it uses the HTTP challenge.
func (a *acmeAuthority) order(ctx context.Context, h host, key *ecdsa.PrivateKey, dns *dnsSolver) ([]byte, error) {
	csr, err := acmez.NewCSR(key, []string{strings.Trim(h.name, "[]")})
	if err != nil {
		return nil, err
	}
	params, err := acmez.OrderParametersFromCSR(acme.Account{}, csr)
	if err != nil {
		return nil, err
	}
	recorder, timeout := &retryRecorder{}, orderTimeout
	client := &acmez.Client{Client: a.newClient(recorder), ChallengeSolvers: map[string]acmez.Solver{acme.ChallengeTypeHTTP01: httpSolver{a.storage, ctx}}}
	if dns != nil {
		client.ChallengeSolvers = map[string]acmez.Solver{acme.ChallengeTypeDNS01: dns}
		timeout += 3 * dns.timeout // to add the record, to wait for it, and to remove it
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	chain, err := a.obtain(ctx, client, params, h)
	if err == nil {
		return chain, nil
	}
	if failure, ok := errors.AsType[dnsError](err); ok {
		return nil, failure
	}
	if problem, ok := errors.AsType[acme.Problem](err); ok && problem.Detail != "" {
		return nil, refusal{problem, recorder.after}
	}
	if recorder.after > 0 {
		return nil, refusal{acme.Problem{Detail: err.Error(), Type: "Retry-After"}, recorder.after}
	}
	if isNetworkError(err) {
		a.reached.Store(nil) // so that the next probe does not rely on its last success
	}
	return nil, err
}

// defaultProfile returns the profile for a name if none is configured, or "" to let the CA choose.
func defaultProfile(name string, directory acme.Directory) string {
	const forAddresses = "shortlived" // the only one with which Let's Encrypt certifies IP addresses
	if publicAddress(name) && directory.Meta != nil && directory.Meta.Profiles[forAddresses] != "" {
		return forAddresses
	}
	return ""
}

// obtain runs an order. If the CA does not know the account, it repeats the order with a new one. If the CA refuses an
// order that names the certificate it replaces, it repeats the order without that.
func (a *acmeAuthority) obtain(ctx context.Context, client *acmez.Client, params acmez.OrderParameters, h host) ([]byte, error) {
	directory, err := client.GetDirectory(ctx)
	if err != nil {
		return nil, err
	}
	params.Profile = cmp.Or(a.cfg.Profile, defaultProfile(h.name, directory))
	if directory.RenewalInfo != "" && h.ownsCertificate() {
		params.Replaces = h.cert.Leaf // RFC 9773, which exempts the order from Let's Encrypt's rate limits
	}
	for lostURL := ""; ; {
		if params.Account, err = a.account(ctx, client.Client, lostURL); err != nil {
			return nil, err
		}
		chains, err := client.ObtainCertificate(ctx, params)
		problem, refused := errors.AsType[acme.Problem](err)
		switch {
		case err == nil && len(chains) == 0:
			return nil, errors.New("the CA sent no certificate")
		case err == nil:
			return chains[0].ChainPEM, nil
		case problem.Type == acme.ProblemTypeAccountDoesNotExist && lostURL == "":
			lostURL = params.Account.Location
		// Only a refused request for a new order can be due to Replaces; acmez names that step in its error's text.
		// A rate limit would refuse the order without Replaces too.
		case refused && params.Replaces != nil && problem.Type != acme.ProblemTypeRateLimited && strings.HasPrefix(err.Error(), "creating new order"):
			params.Replaces = nil
		default:
			return nil, err
		}
	}
}

func isProblem(err error, kind string) bool {
	problem, ok := errors.AsType[acme.Problem](err)
	return ok && problem.Type == kind
}

// isNetworkError reports whether a request to the authority got no response.
func isNetworkError(err error) bool {
	_, ok := errors.AsType[*url.Error](err)
	return ok
}

// renewalWindow returns when the authority wants c to be renewed (RFC 9773).
func (a *acmeAuthority) renewalWindow(ctx context.Context, c *certificate) (acme.RenewalInfo, error) {
	return a.newClient(&retryRecorder{}).GetRenewalInfo(ctx, c.Leaf)
}

package certs

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// leaderFunc is a feed.Leader.
type leaderFunc func(r certstatus.Request, answer any) error

func (f leaderFunc) Call(_ context.Context, _ string, request, answer any) error {
	return f(request.(certstatus.Request), answer)
}

// newDNSSwarm returns a swarm whose names below .test use Knot, its address, and an option for nodes with a TSIG key.
func newDNSSwarm(t *testing.T) (*swarm, string, func(key string) func(*Config)) {
	server := acmetest.StartKnot(t, "127.0.0.1", map[string]string{"a.test": "_acme-challenge.far CNAME far.b.test.", "b.test": ""})
	s := newSwarm(t, 0, func(c *acmetest.Config) { c.NameServer = server })
	return s, server, func(key string) func(*Config) {
		return func(c *Config) {
			c.DNS, c.Leader = true, leaderFunc(func(r certstatus.Request, answer any) (err error) {
				s.storage.locked(func() {
					if s.storage.locks[certstatus.QueueLock(certstatus.QueueOf(r.Name))] != r.Holder {
						t.Errorf("%s asks for %s without the lock", r.Holder, r.Name)
					}
				})
				dns := certstatus.DNS{Provider: certstatus.ProviderRFC2136, Server: server, Credentials: key, Resolvers: []string{server}, Timeout: time.Minute}
				switch {
				case strings.HasSuffix(r.Name, ".invalid"):
					return errs.NotFoundf("the secret is gone")
				case !strings.HasSuffix(r.Name, ".test"):
					dns = certstatus.DNS{Reason: "it is outside"}
				}
				*answer.(*certstatus.DNS) = dns
				return nil
			})
		}
	}
}

func TestWildcardsAndPrivateNamesAreOrderedByDNS(t *testing.T) {
	t.Parallel()
	s, server, withKey := newDNSSwarm(t)
	wildcard := func(c *Config) { c.Unrouted = []string{"*.b.test"} }
	nodes := []*node{s.start(withKey(acmetest.TSIGKey), wildcard), s.start(withKey(acmetest.TSIGKey), wildcard)}
	names := []string{"x.b.test", "y.b.test", "b.test", "far.a.test", shop}
	manage(labels.TLSACME, names, nodes...)
	for _, name := range append(names, "unrouted.b.test") {
		agree(t, name, nil, nodes...)
		if err := nodes[1].handshake(t, name, s.ca.Issued); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	s.waitIssued("x.b.test")
	s.wantOrders(4)
	if n := acmetest.TXTRecords(server, "_acme-challenge.b.test") + acmetest.TXTRecords(server, "far.b.test"); n > 0 {
		t.Errorf("%d records are left", n)
	}
}

func TestFailuresOfTheDNSChallengeReachTheStatus(t *testing.T) {
	t.Parallel()
	s, _, withKey := newDNSSwarm(t)
	want := map[string]string{"x.a.test": "refuses the update of zone a.test.", "*.example.com": "it is outside", "x.invalid": "secret is gone"}
	manage(labels.TLSACME, []string{"x.a.test", "*.example.com", "x.invalid", shop}, s.start(withKey("acme:d3Jvbmc=")))
	for name, text := range want {
		eventually(t, "the order for "+name+" has failed", func() bool { return s.status(name).Failures > 0 })
		if st := s.status(name); !strings.Contains(st.Error, text) || st.Unreachable {
			t.Errorf("the status is %+v, want %q", st, text)
		}
	}
	s.waitIssued(shop) // by HTTP, since its wildcard has failed
}

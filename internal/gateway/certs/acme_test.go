package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestOneOrderServesAllNodes(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	nodes := []*node{s.start(), s.start(), s.start()}
	manageShop(nodes...)
	for _, n := range nodes {
		if err := n.handshake(t, shop, s.ca.Issued); err != nil {
			t.Fatalf("a handshake during the first order: %v", err)
		}
	}
	leaf := agree(t, shop, nil, nodes...)
	if st := s.waitIssued(shop); !st.Expires.Equal(leaf.NotAfter) || !st.Renews.Before(st.Expires) || st.Source != certstatus.SourceACME {
		t.Errorf("status is %+v", st)
	}
	if left := s.storage.keys(challengePrefix); len(left) > 0 {
		t.Errorf("challenges are left: %v", left)
	}
	if err := nodes[0].handshake(t, "unknown.example.com", s.ca.Issued); err == nil {
		t.Error("an unknown name has a certificate")
	}

	late := s.start()
	if err := late.mirror.refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.storage.setDown(true)
	manageShop(late)
	if err := late.handshake(t, shop, s.ca.Issued); err != nil {
		t.Errorf("a handshake without the storage: %v", err)
	}
	s.wantOrders(1)
}

func TestNodeThatKnowsNothingAnswersTheChallenge(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	other := s.start()
	if err := other.mirror.refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.storage.locked(func() { s.storage.watchers = nil })
	orderer := s.start(func(c *Config) { c.Email = "" })
	s.answerWith(other)
	manageShop(orderer)
	s.waitIssued(shop)
	s.wantOrders(1)
}

func TestUnknownTokensShareListings(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	s.timing.list = 200 * time.Millisecond
	n := s.start()
	request := func(token string) {
		r := httptest.NewRequest(http.MethodGet, "http://"+shop+challengePath+token, nil)
		if n.HandleChallenge(httptest.NewRecorder(), r) {
			t.Errorf("token %q was answered", token)
		}
	}
	if err := n.mirror.refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	for i := range 1000 {
		wg.Go(func() { request(fmt.Sprintf("%043d", i)) })
	}
	wg.Wait()
	for _, token := range []string{"", "short", "../" + certstatus.RootPrivateKey, strings.Repeat("a", 1000)} {
		request(token)
	}
	if lists, gets := s.storage.count("list"), s.storage.count("get"); lists > 50 || gets > 1 { // the one is for the account
		t.Errorf("1000 requests caused %d listings and %d reads", lists, gets)
	}
}

func TestRenewedCertificateReachesAllNodes(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 5*time.Second)
	nodes := []*node{s.start(), s.start()}
	manageShop(nodes...)
	first := agree(t, shop, nil, nodes...)
	if second := agree(t, shop, first, nodes...); !second.NotAfter.After(first.NotAfter) {
		t.Errorf("the renewed certificate expires at %s, the first at %s", second.NotAfter, first.NotAfter)
	}
}

func TestAuthorityCanRequestAnEarlyRenewal(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 90*24*time.Hour)
	s.timing.sweep = 360 * time.Millisecond
	nodes := []*node{s.start(), s.start()}
	manageShop(nodes...)
	first := agree(t, shop, nil, nodes...)
	twoSweeps := func() {
		for range 2 {
			last := s.storage.file(sweptKey).Version
			eventually(t, "a sweep has ended", func() bool { return s.storage.file(sweptKey).Version > last })
		}
	}
	twoSweeps()
	s.wantOrders(1)
	if err := s.ca.RequestRenewal(first); err != nil {
		t.Fatal(err)
	}
	agree(t, shop, first, nodes...)
	eventually(t, "the request is deleted", func() bool { return len(s.storage.keys(renewalPrefix)) == 0 })
	s.wantOrders(2)
}

func TestFailedOrdersAreRepeatedAfterGrowingWaits(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	s.timing.backoff = 100 * time.Millisecond
	s.noDNS.Store(true)
	var written []certstatus.Status
	s.storage.watchers = append(s.storage.watchers, func(version uint64) {
		if f := s.storage.files[certstatus.Key(shop)]; f.Version == version {
			st, _ := certstatus.Parse(f.Data)
			if n := len(written); n > 0 && f.Modified.Before(written[n-1].NextAttempt) {
				t.Errorf("failure %d came before the end of the wait", st.Failures)
			}
			written = append(written, st)
		}
	})
	nodes := []*node{s.start(), s.start(), s.start()}
	manageShop(nodes...)
	eventually(t, "three orders have failed", func() bool { return s.status(shop).Failures >= 3 })
	s.noDNS.Store(false)
	if st := s.waitIssued(shop); st.Failures != 0 || !st.NextAttempt.IsZero() {
		t.Errorf("status after the success is %+v", st)
	}
	s.storage.locked(func() {
		for i, st := range written[:len(written)-1] {
			if st.Failures != i+1 {
				t.Errorf("status %d has %d failures", i+1, st.Failures)
			}
		}
		s.wantOrders(len(written))
	})
}

func TestWaitSurvivesRestartsUntilTheStatusIsRemoved(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(*memory) error{
		"deleted": func(s *memory) error { return s.Delete(context.Background(), certstatus.Key(shop)) },
		"emptied": func(s *memory) error { return s.Put(context.Background(), certstatus.Key(shop), nil) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSwarm(t, 0)
			s.noDNS.Store(true)
			first := s.start()
			manageShop(first)
			if _, err := first.await(shop, &tls.ClientHelloInfo{}); err == nil || !strings.Contains(err.Error(), "could not resolve") {
				t.Fatalf("the handshake ends with %v, want the reason of the authority", err)
			}
			first.stop()
			s.noDNS.Store(false)

			second := s.start()
			s.answerWith(second)
			manage(labels.TLSACME, []string{shop, "blog.example.com"}, second)
			s.waitIssued("blog.example.com")
			if st := s.status(shop); st.Failures != 1 || second.leaf(shop) != nil {
				t.Fatalf("the name was ordered during its wait: %+v", st)
			}
			s.wantOrders(2)
			if err := remove(s.storage); err != nil {
				t.Fatal(err)
			}
			s.waitIssued(shop)
			s.wantOrders(3)
		})
	}
}

func TestOutageOfTheStorageCostsNoBackoff(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, op, prefix string
		orders           int
	}{
		{"storing the account", "put", "acme/", 1},
		{"storing the challenge", "put", challengePrefix, 1},
		{"reading the challenge", "get", challengePrefix, 2},
		{"storing the certificate", "put", certstatus.CertificatePrefix, 1},
		{"storing the status", "put", certstatus.Prefix, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := newSwarm(t, 0)
			s.timing.challenge = time.Second
			s.storage.failFrom = func(op, key string) bool { return op == tc.op && strings.HasPrefix(key, tc.prefix) }
			nodes := []*node{s.start(), s.start()}
			manageShop(nodes...)
			eventually(t, "the outage has lasted a while", func() bool {
				if tc.orders == 2 { // until the validation has failed
					return s.storage.count("delete") > 0
				}
				return s.storage.refusals() >= 10
			})
			s.storage.setDown(false)
			// A back-off would last fifteen minutes.
			agree(t, shop, nil, nodes...)
			s.waitIssued(shop)
			s.wantOrders(tc.orders)
			if n := s.ca.Accounts(); n != 1 {
				t.Errorf("%d accounts were registered", n)
			}
		})
	}
}

func TestNodeWithoutAWayToTheAuthorityLeavesTheOrderToAnother(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	s.timing.unreachable = 300 * time.Millisecond
	cutOff := s.start(func(c *Config) { c.Roots = x509.NewCertPool() })
	manageShop(cutOff)
	eventually(t, "the status says so", func() bool { return s.status(shop).Unreachable })
	if st := s.status(shop); st.Failures != 0 || !st.NextAttempt.IsZero() || !strings.Contains(st.Error, "no node can reach") {
		t.Errorf("status is %+v", st)
	}
	other := s.start()
	manageShop(other)
	agree(t, shop, nil, cutOff, other)
	s.waitIssued(shop)
	s.wantOrders(1)
}

func TestAuthorityThatGoesAwayAfterTheProbeCostsNoBackoff(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	s.timing.unreachable = 0
	s.storage.failFrom = func(op, key string) bool {
		if op == "put" && strings.HasPrefix(key, challengePrefix) {
			s.ca.Close()
		}
		return false
	}
	manageShop(s.start())
	eventually(t, "the status has an error", func() bool { return s.status(shop).Error != "" })
	if st := s.status(shop); !st.Unreachable || st.Failures != 0 {
		t.Errorf("status is %+v", st)
	}
}

func TestAccountThatTheAuthorityHasLostIsReplaced(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	n := s.start()
	manageShop(n)
	s.waitIssued(shop)
	lost := s.account()
	lost.URL += "lost"
	put(t, s.storage, certstatus.AccountKey(n.acme.id), lost)
	manage(labels.TLSACME, []string{"blog.example.com"}, n)
	s.waitIssued("blog.example.com")
	if s.ca.Accounts() < 2 {
		t.Error("no new account was registered")
	}
}

// dying is the storage of a node that dies after it has stored a challenge.
type dying struct {
	feed.Storage
	dead atomic.Bool
}

func (d *dying) unlessDead(f func() error) error {
	if d.dead.Load() {
		return errs.Unavailablef("dead")
	}
	return f()
}

func (d *dying) Put(ctx context.Context, key string, data []byte) error {
	return d.unlessDead(func() error {
		if err := d.Storage.Put(ctx, key, data); err != nil || !strings.HasPrefix(key, challengePrefix) {
			return err
		}
		d.dead.Store(true)
		return errs.Unavailablef("dead") // or it could still have the CA validate the name, and the next order would need no challenge
	})
}

func (d *dying) Delete(ctx context.Context, key string) error {
	return d.unlessDead(func() error { return d.Storage.Delete(ctx, key) })
}

func (d *dying) Lock(ctx context.Context, name, holder string) error {
	return d.unlessDead(func() error { return d.Storage.Lock(ctx, name, holder) })
}

func (d *dying) Unlock(ctx context.Context, name, holder string) error {
	return d.unlessDead(func() error { return d.Storage.Unlock(ctx, name, holder) })
}

func TestLockOfADeadNodeIsTakenOverWhenItExpires(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 0)
	storage := &dying{Storage: s.storage}
	victim, survivor := s.start(func(c *Config) { c.Storage = storage }), s.start()
	s.answerWith(survivor)
	manageShop(victim)
	eventually(t, "the node has died", storage.dead.Load)
	victim.stop()
	manageShop(survivor)
	eventually(t, "the survivor has tried the lock twice", func() bool { return s.storage.count("conflict") >= 2 })
	s.wantOrders(1)
	s.storage.expireLocks()
	s.waitIssued(shop)
	s.wantOrders(2)
	if left := s.storage.keys(challengePrefix); len(left) > 0 {
		t.Errorf("challenges are left: %v", left)
	}
}

func TestManyNames(t *testing.T) {
	t.Parallel()
	s, count := newSwarm(t, 0), 50
	if n, err := strconv.Atoi(os.Getenv("SKEP_NAMES")); err == nil {
		count, s.timing = n, defaultTiming()
	}
	var names []string
	for i := range count {
		names = append(names, fmt.Sprintf("site%d.example.com", i))
	}
	var mostParallel int
	s.storage.watchers = append(s.storage.watchers, func(uint64) {
		parallel := 0
		for key := range s.storage.files {
			if strings.HasPrefix(key, challengePrefix) {
				parallel++
			}
		}
		mostParallel = max(mostParallel, parallel)
	})
	nodes, start := []*node{s.start(), s.start(), s.start()}, time.Now()
	manage(labels.TLSACME, names, nodes...)
	for last := 0; last < count; {
		eventually(t, "more names are issued", func() bool {
			before := last
			last = len(s.storage.keys(certstatus.Prefix))
			return last > before
		})
	}
	for _, name := range names {
		agree(t, name, nil, nodes...)
	}
	s.wantOrders(count)
	s.storage.locked(func() {
		size := 0
		for _, f := range s.storage.files {
			size += len(f.Data)
		}
		t.Logf("%d names on 3 nodes: %s, calls %v, %d entries listed, %d files of %d bytes",
			count, time.Since(start).Round(time.Millisecond), s.storage.calls, s.storage.listed, len(s.storage.files), size)
		if n := s.ca.Accounts(); n != 1 || mostParallel > certstatus.Queues {
			t.Errorf("%d accounts, %d parallel orders", n, mostParallel)
		}
		if limit := len(nodes) * s.storage.calls["put"]; s.storage.listed > limit {
			t.Errorf("%d entries were listed, want each write once on each node: %d", s.storage.listed, limit)
		}
	})
}

func TestOnlyPublicAddressesGetTheShortProfile(t *testing.T) {
	offers := acme.Directory{Meta: &acme.DirectoryMeta{Profiles: map[string]string{"classic": "90 days", "shortlived": "6 days"}}}
	got := []string{
		defaultProfile("203.0.113.1", offers), defaultProfile(shop, offers), defaultProfile("10.0.0.1", offers), defaultProfile("203.0.113.1", acme.Directory{}),
	}
	if !slices.Equal(got, []string{"shortlived", "", "", ""}) {
		t.Errorf("got %q", got)
	}
}

func TestAnIPv6AddressGetsACertificate(t *testing.T) {
	t.Parallel()
	port, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skipf("the loopback interface has no IPv6: %v", err)
	}

	s := newSwarm(t, 0, func(c *acmetest.Config) { c.HTTPPort = port.Addr().(*net.TCPAddr).Port })
	server := &http.Server{Handler: s}
	go func() { _ = server.Serve(port) }()
	t.Cleanup(func() { server.Close() })

	n := s.start()
	manage(labels.TLSACME, []string{"[::1]"}, n)
	s.waitIssued("[::1]")
	if err := n.handshake(t, "::1", s.ca.Issued); err != nil {
		t.Error(err)
	}
}

package membership

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// balancer is the world around a deadHostFilter: its agent, gossip and the other hosts.
type balancer struct {
	Agent
	changed chan struct{}

	mu       sync.Mutex
	suspects map[string]netip.Addr
	off      map[netip.Addr]bool
	serving  map[string]bool // by task
	routed   []string
}

func (b *balancer) Run(ctx context.Context) error    { <-ctx.Done(); return nil }
func (b *balancer) Connected(bool)                   {}
func (b *balancer) Watch() (<-chan struct{}, func()) { return b.changed, func() {} }

func (b *balancer) DeadAddrs() map[string]netip.Addr {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.suspects)
}

func (b *balancer) answers(_ context.Context, host netip.AddrPort) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.off[host.Addr()]
}

func (b *balancer) Assign(_ context.Context, _ bool, items []nodeapi.Item) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, it := range items {
		if it.Endpoint != nil {
			b.serving[it.Endpoint.TaskID] = it.Endpoint.Serving || !it.Endpoint.Lost
			continue
		}
		b.routed = nil
		for _, backend := range it.Route.Backends {
			b.routed = append(b.routed, backend.Task)
		}
	}
	return nil
}

func TestWithoutALeaderDeadHostsGetNoConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &balancer{changed: make(chan struct{}, 1), suspects: map[string]netip.Addr{}, off: map[netip.Addr]bool{}, serving: map[string]bool{}}
		f := newDeadHostFilter(b, b, &Config{Answers: b.answers})
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go f.Run(ctx)
		addr, data := netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("198.51.100.2")
		assign := func() {
			err := f.Assign(t.Context(), true, []nodeapi.Item{
				{Kind: nodeapi.ItemEndpoint, ID: "n/a", Endpoint: &nodeapi.Endpoint{TaskID: "a", NodeID: "one", Serving: true}},
				{Kind: nodeapi.ItemEndpoint, ID: "n/b", Endpoint: &nodeapi.Endpoint{TaskID: "b", NodeID: "two", DataAddr: data, Serving: true}},
				{Kind: nodeapi.ItemRoute, ID: "web", Route: &nodeapi.Route{Backends: []nodeapi.Backend{{Task: "a"}, {Task: "b"}}}},
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		host := func(gossips bool, off ...netip.Addr) {
			b.mu.Lock()
			defer b.mu.Unlock()
			clear(b.off)
			for _, a := range off {
				b.off[a] = true
			}
			if _, suspect := b.suspects["two"]; suspect == gossips {
				if b.suspects["two"] = addr; gossips {
					clear(b.suspects)
				}
				sendLatest(b.changed, struct{}{})
			}
		}
		want := func(when, tasks string) {
			t.Helper()
			time.Sleep(2 * probeInterval)
			b.mu.Lock()
			defer b.mu.Unlock()
			serving := slices.DeleteFunc(slices.Sorted(maps.Keys(b.serving)), func(task string) bool { return !b.serving[task] })
			if strings.Join(serving, "") != tasks || strings.Join(b.routed, "") != tasks {
				t.Errorf("%s: serving %v, routed %v, want %s", when, serving, b.routed, tasks)
			}
		}
		f.Connected(true)
		assign()
		host(false, addr, data)
		want("the leader decides", "ab")
		host(false)
		f.Connected(false)
		want("only the daemon is gone", "ab")
		host(false, addr)
		want("the network for overlay traffic works", "ab")
		host(false, addr, data)
		want("the host is dead", "a")
		if got := f.withDeadHost(nil); !slices.Equal(got, []netip.Addr{addr}) {
			t.Errorf("gossip tries to join %v, want %s", got, addr)
		}
		host(false)
		want("it has rebooted", "a")
		host(true)
		want("it gossips again", "ab")
		host(false, addr, data)
		want("it is dead again", "a")
		f.Connected(true)
		assign()
		want("a new leader does not know that yet", "a")
		host(true)
		want("it has returned to the leader", "ab")

		stop()
		host(false, addr, data)
		f = newDeadHostFilter(b, b, &Config{Answers: b.answers})
		f.dead = map[string]netip.Addr{"two": addr}
		go f.Run(t.Context())
		synctest.Wait()
		f.Connected(true)
		assign()
		want("a forced new cluster has inherited it", "a")
	})
}

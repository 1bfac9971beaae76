package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
)

// fakeNodes simulates many nodes in this process. Each joins with the token and has its own identity,
// connection and session with the leader, using the code of real nodes. They do not gossip and have no
// engine: they report at once that a task runs.
type fakeNodes struct {
	nodes []*fakeNode
	end   context.CancelFunc
	wg    sync.WaitGroup
}

// fakeNode is a simulated node. It implements dispatch.Agent.
type fakeNode struct {
	client  *dispatch.Client
	changed chan struct{} // capacity 1

	connected atomic.Bool  // it is registered with a leader
	lost      atomic.Int64 // sessions that ended or could not be opened
	why       atomic.Value // the last session error, a string
	assigned  atomic.Int64 // sessions in which it received assignments

	mu                sync.Mutex
	awaitsAssignments bool // the session has begun, but no assignments have arrived yet
	statuses          map[string]cluster.Status
}

// joinFakeNodes joins n nodes to the swarm of the manager at addr, 16 at a time, and waits until each has a
// session.
func joinFakeNodes(ctx context.Context, addr, token string, n int) (*fakeNodes, error) {
	run, end := context.WithCancel(context.Background())
	c := &fakeNodes{nodes: make([]*fakeNode, n), end: end}
	var mu sync.Mutex
	g, joining := errgroup.WithContext(ctx)
	g.SetLimit(16)
	for i := range n {
		g.Go(func() error {
			node, err := joinFake(joining, addr, token, i)
			if err != nil {
				return fmt.Errorf("node %d: %w", i, err)
			}
			mu.Lock()
			defer mu.Unlock()
			c.nodes[i] = node
			c.wg.Go(func() { _ = node.client.Run(run) }) // returns only when run is cancelled
			return nil
		})
	}
	err := g.Wait()
	if err == nil {
		err = await(ctx, "all sessions", 20*time.Millisecond, func() (bool, error) { return c.connected() == n, nil })
	}
	if err != nil {
		lost, why := c.lost()
		c.leave()
		return nil, fmt.Errorf("%w; %d sessions were lost: %s", err, lost, why)
	}
	return c, nil
}

// leave ends all sessions.
func (c *fakeNodes) leave() {
	c.end()
	c.wg.Wait()
}

// connected counts the nodes that are registered with a leader.
func (c *fakeNodes) connected() (n int) {
	for _, f := range c.nodes {
		if f != nil && f.connected.Load() {
			n++
		}
	}
	return n
}

// sessions returns how many sessions each node has had.
func (c *fakeNodes) sessions() (all []int64) {
	for _, f := range c.nodes {
		all = append(all, f.assigned.Load())
	}
	return all
}

// assignedSince counts the nodes that have received assignments in a new session. before is an earlier result
// of sessions.
func (c *fakeNodes) assignedSince(before []int64) (n int) {
	for i, f := range c.nodes {
		if f.assigned.Load() > before[i] {
			n++
		}
	}
	return n
}

// gossip simulates gossip that declares the manager dead: every node checks its connection. Gossip does not
// reach all nodes at once, so the checks begin after a delay and are spread over a period.
func (c *fakeNodes) gossip(after, spread time.Duration) {
	for i, f := range c.nodes {
		time.AfterFunc(after+spread*time.Duration(i)/time.Duration(len(c.nodes)), f.client.Check)
	}
}

// lost counts the sessions that ended or could not be opened, and lists the most common reasons.
func (c *fakeNodes) lost() (n int64, why string) {
	whys := map[string]int{}
	for _, f := range c.nodes {
		if f == nil {
			continue
		}
		n += f.lost.Load()
		if s, ok := f.why.Load().(string); ok {
			whys[s]++
		}
	}
	often := slices.SortedFunc(maps.Keys(whys), func(a, b string) int { return whys[b] - whys[a] })
	for _, s := range often[:min(len(often), 5)] {
		why += fmt.Sprintf("\n%5d × %s", whys[s], s)
	}
	return n, why
}

// tasks counts the tasks that nodes have, in any state.
func (c *fakeNodes) tasks() (n int) {
	for _, f := range c.nodes {
		f.mu.Lock()
		n += len(f.statuses)
		f.mu.Unlock()
	}
	return n
}

func joinFake(ctx context.Context, addr, token string, i int) (*fakeNode, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	ask := dispatch.IssueRequest{Token: token, Availability: swarm.NodeAvailabilityActive}
	got, err := dispatch.JoinSwarm(ctx, clusterport.DialTCP, addr, ask)
	for err != nil && ctx.Err() == nil { // a busy machine's handshakes time out
		got, err = dispatch.JoinSwarm(ctx, clusterport.DialTCP, addr, ask)
	}
	if err != nil {
		return nil, err
	}
	id, err := pki.NewIdentity("", got.Root, got.Cert, got.Key)
	if err != nil {
		return nil, err
	}
	f := &fakeNode{changed: make(chan struct{}, 1), statuses: map[string]cluster.Status{}}
	hello := fakeHello(i, got.Root)
	f.client, err = dispatch.NewClient(dispatch.ClientConfig{
		Identity: id, Agent: f, Hello: func(netip.Addr) dispatch.Hello { return hello },
		Managers:  []dispatch.Manager{{Addr: got.Manager}},
		OnSession: func(dispatch.Session) {}, OnConnect: f.onConnect,
		Dial: clusterport.DialTCP, Log: slog.New(slog.DiscardHandler),
	})
	return f, err
}

// onConnect records that the node has a session, or the error.
func (f *fakeNode) onConnect(err error) {
	f.connected.Store(err == nil)
	f.mu.Lock()
	f.awaitsAssignments = err == nil
	f.mu.Unlock()
	if err != nil {
		f.lost.Add(1)
		f.why.Store(err.Error())
	}
}

// fakeHello returns a description of node i that is as large as a real one. Its address is a loopback
// address, so that no packet leaves this machine.
func fakeHello(i int, root *pki.Root) dispatch.Hello {
	at := netip.AddrFrom4([4]byte{127, 1, byte(i >> 8), byte(i)})
	d := &swarm.NodeDescription{
		Hostname:  fmt.Sprintf("fake-%05d", i),
		Platform:  swarm.Platform{Architecture: map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH], OS: "linux"},
		Resources: swarm.Resources{NanoCPUs: 64e9, MemoryBytes: 256 << 30},
		Engine:    swarm.EngineDescription{EngineVersion: "bench"},
		TLSInfo: swarm.TLSInfo{TrustRoot: string(root.CertPEM()), CertIssuerSubject: root.Certificate().RawSubject,
			CertIssuerPublicKey: root.Certificate().RawSubjectPublicKeyInfo},
	}
	for _, p := range [][2]string{{"Log", "json-file"}, {"Log", "local"}, {"Network", "bridge"}, {"Network", "host"}, {"Network", "null"},
		{"Network", "overlay"}, {"Volume", "local"}} {
		d.Engine.Plugins = append(d.Engine.Plugins, swarm.PluginDescription{Type: p[0], Name: p[1]})
	}
	return dispatch.Hello{Description: d, Addr: at, DataAddr: at, SupportedFormat: store.Format}
}

// Assign starts and stops tasks according to their desired states.
func (f *fakeNode) Assign(_ context.Context, complete bool, items []nodeapi.Item) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.awaitsAssignments {
		f.awaitsAssignments = false
		f.assigned.Add(1)
	}
	named, changed := map[string]bool{}, false
	for _, it := range items {
		if it.Kind == nodeapi.ItemTask {
			named[it.ID] = true
			changed = f.applyTask(it.ID, it.Task) || changed
		}
	}
	if complete {
		maps.DeleteFunc(f.statuses, func(id string, _ cluster.Status) bool { return !named[id] })
	}
	if changed {
		select {
		case f.changed <- struct{}{}:
		default:
		}
	}
	return nil
}

// applyTask moves a task to its desired state and reports whether its status changed.
func (f *fakeNode) applyTask(id string, t *nodeapi.WantedTask) bool {
	if t == nil {
		delete(f.statuses, id)
		return false
	}
	st := f.statuses[id]
	switch {
	case t.Desired <= cluster.StateRunning && st.State < t.Desired:
		sum := sha256.Sum256([]byte(id))
		st = cluster.Status{State: t.Desired, Message: "started", ContainerID: hex.EncodeToString(sum[:])}
		if t.Desired == cluster.StateRunning {
			st.PID, st.Serving = 1+int(sum[0])<<8, true
		}
	case t.Desired > cluster.StateRunning && st.State <= cluster.StateRunning:
		st.State, st.Message, st.PID, st.Serving = cluster.StateShutdown, "shutdown", 0, false
	default:
		return false
	}
	st.At = time.Now()
	f.statuses[id] = st
	return true
}

// Statuses returns the statuses of the node's tasks.
func (f *fakeNode) Statuses() map[string]cluster.Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.statuses)
}

// Changed signals after each change of Statuses.
func (f *fakeNode) Changed() <-chan struct{} { return f.changed }

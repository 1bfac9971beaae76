package hosts

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/testenv"
)

var hours = flag.Duration("for", 5*time.Minute, "how long, on the clock of the hosts")

// TestHoursOfFaults injects faults into hosts, disks and the network, while managers come and go and clients
// write. Afterwards every confirmed write must exist, the clients' history must be linearizable, the desired
// tasks must run, and no more entries may be written.
func TestHoursOfFaults(t *testing.T) {
	for _, n := range testenv.Seeds(t, 2) {
		t.Run(fmt.Sprint("seed", n), func(t *testing.T) {
			t.Parallel()
			past := &history{}
			synctest.Test(t, func(t *testing.T) { play(t, n, past) })
			past.check(t)
		})
	}
}

// chaos is the state of the run of one seed.
type chaos struct {
	*Swarm
	r         *rand.Rand
	away      map[*Host]fault
	damaged   *Host // the manager that has lost log entries; at most one at a time
	want      uint64
	confirmed []string // the names of the writes that were confirmed
	keys      []string // every unlock key so far
	n         int
	past      *history
}

const numRegisters = 3

func play(t *testing.T, seed uint64, past *history) {
	r := rand.New(rand.NewPCG(seed, seed))
	g := &chaos{Swarm: New(t, 3, 3), r: r, away: map[*Host]fault{}, want: 6, past: past}
	defer g.Close()
	g.LAN.Seed(seed)
	spec := service("web", g.want)
	spec.EndpointSpec = &api.EndpointSpec{Ports: []api.PortConfig{{TargetPort: 80}}}
	if _, err := g.API().Services.Create(t.Context(), spec, control.ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
	for i := range numRegisters {
		if _, err := g.API().Configs.Create(t.Context(),
			api.ConfigSpec{Annotations: api.Annotations{Name: fmt.Sprint("r", i)}, Data: []byte("x")}); err != nil {
			t.Fatal(err)
		}
	}
	if r.IntN(2) == 0 {
		g.lock()
	}
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for i := range 3 {
		own := rand.New(rand.NewPCG(seed, uint64(i)))
		clients.Go(func() { g.client(ctx, i, own) })
	}
	for end := time.Now().Add(*hours); time.Now().Before(end); {
		g.event()
		time.Sleep(time.Duration(r.IntN(20)) * time.Second)
		g.unlock()
	}
	for len(g.away) > 0 {
		g.healOne()
	}
	stop()
	clients.Wait()
	g.checkConverged()
}

func (g *chaos) event() {
	h := g.Hosts[g.r.IntN(len(g.Hosts))]
	if _, away := g.away[h]; away {
		g.end(h)
	} else if len(g.away) < 3 {
		f := faults[g.r.IntN(len(faults))]
		if f.can == nil || f.can(g, h) {
			g.logf("%s: %s", h.name, f.name)
			f.begin(g, h)
			g.away[h] = f
		}
	}
	for range g.r.IntN(4) {
		g.write()
	}
	switch g.r.IntN(12) {
	case 0, 1, 2:
		g.scale(uint64(1 + g.r.IntN(12)))
	case 3:
		g.rotate()
	case 4:
		if len(g.keys) > 0 {
			g.lock()
		}
	}
}

func (g *chaos) logf(format string, args ...any) {
	g.t.Logf("%s "+format, slices.Insert(args, 0, any(time.Now().Format("15:04:05.000")))...)
}

func (g *chaos) end(h *Host) {
	f := g.away[h]
	delete(g.away, h)
	g.logf("%s: no more: %s", h.name, f.name)
	f.end(g, h)
}

// checkConverged checks the swarm's state after all faults have ended.
func (g *chaos) checkConverged() {
	g.t.Helper()
	g.logf("all is healed")
	var not error
	for end := time.Now().Add(5 * time.Minute); ; time.Sleep(time.Second) {
		g.unlock()
		if not = g.tryManagers(g.checkMembers); not == nil {
			break
		}
		if time.Now().After(end) {
			g.t.Fatalf("five minutes later: %v\n%s", not, g.dump())
		}
	}
	g.settled(5*time.Minute, int(g.want))
	time.Sleep(time.Minute) // the leader records a daemon's restart 30 s after it
	Until(g.t, 5*time.Minute, "the change of the gossip key ends", func() bool { return g.API().Store.View().Cluster().Gossip.Idle() })
	for end := time.Now().Add(20 * time.Minute); ; time.Sleep(time.Second) {
		alerts := store.Alerts.List(g.API().Store.View())
		open := slices.IndexFunc(alerts, (*cluster.Alert).Open)
		if open < 0 {
			break
		}
		if time.Now().After(end) {
			g.t.Fatalf("an alert does not end: %+v\n%s", alerts[open], g.dump())
		}
	}
	index := func() uint64 { return g.API().Store.View().Index() }
	before := index()
	time.Sleep(time.Minute)
	if now := index(); now != before {
		g.t.Errorf("%d entries were written in an idle minute", now-before)
	}
	for i := range numRegisters { // the final reads show which writes took effect
		if _, ok := g.read(g.t.Context(), g.API(), 0, fmt.Sprint("r", i)); !ok {
			g.t.Errorf("register %d cannot be read", i)
		}
	}
	all, err := g.API().Configs.List(g.t.Context(), nil)
	if err != nil {
		g.t.Fatal(err)
	}
	have := map[string]bool{}
	for _, c := range all {
		have[c.Spec.Name] = true
	}
	g.t.Logf("%d of %d writes were confirmed", len(g.confirmed), g.n)
	for _, name := range g.confirmed {
		if !have[name] {
			g.t.Errorf("the write %s was confirmed and is gone", name)
		}
	}
}

// checkMembers returns an error unless all nodes are ready, all managers are reachable members of the Raft
// group, and the rotations of the root CA and the gossip key have ended.
func (g *chaos) checkMembers(ctx context.Context, c *control.API) error {
	nodes, err := c.Nodes.List(ctx, nil)
	if err != nil {
		return err
	}
	// An interrupted join leaves a node without a host, as with Docker.
	nodes = slices.DeleteFunc(nodes, func(n api.Node) bool { return n.Description.Hostname == "" })
	if len(nodes) != len(g.Hosts) {
		return fmt.Errorf("there are %d nodes", len(nodes))
	}
	for _, n := range nodes {
		m := n.ManagerStatus
		if n.Status.State != api.NodeStateReady || (n.Spec.Role == api.NodeRoleManager) != (m != nil) || m != nil && m.Reachability != api.ReachabilityReachable {
			return fmt.Errorf("%s, a %s, is %s %q, %+v", n.Description.Hostname, n.Spec.Role, n.Status.State, n.Status.Message, m)
		}
	}
	sw, err := c.Swarm.Get(ctx)
	if err == nil && sw.RootRotationInProgress {
		err = errors.New("the next root has not taken over")
	}
	if sw := c.Store.View().Cluster(); err == nil && (sw == nil || !sw.Gossip.Idle()) {
		err = errors.New("the gossip's next key has not taken over")
	}
	return err
}

// tryManagers calls do on the managers in random order until it succeeds. There may be no leader.
func (g *chaos) tryManagers(do func(context.Context, *control.API) error) error {
	ctx, cancel := context.WithTimeout(g.t.Context(), 20*time.Second)
	defer cancel()
	err := errors.New("no manager runs")
	for _, i := range g.r.Perm(len(g.Hosts)) {
		if g.Hosts[i].off {
			continue
		}
		c, no := g.Hosts[i].Control()
		if no != nil {
			continue
		}
		if err = do(ctx, c); err == nil {
			return nil
		}
	}
	return err
}

// retry repeats tryManagers until it succeeds. After each failure it heals a host, to restore the quorum.
func (g *chaos) retry(what string, do func(context.Context, *control.API) error) {
	g.t.Helper()
	var err error
	for range 50 {
		if err = g.tryManagers(do); err == nil {
			return
		}
		g.healOne()
		time.Sleep(10 * time.Second)
		g.unlock()
	}
	g.t.Fatalf("not %s, with everything healed: %v\n%s", what, err, g.dump())
}

// dump describes each host's own view of its state.
func (g *chaos) dump() (out string) {
	for _, h := range g.Hosts {
		i := h.Info(g.t.Context())
		out += fmt.Sprintf("%s %s %s %s", h.name, i.NodeID, i.LocalNodeState, i.Error)
		if c, err := h.Control(); err == nil {
			out += fmt.Sprintf(" entry %d, %+v", c.Store.View().Index(), c.Raft.Members())
		}
		out += "\n"
	}
	return out
}

// healOne ends the fault of one host.
func (g *chaos) healOne() {
	for _, h := range g.Hosts {
		if _, away := g.away[h]; away {
			g.end(h)
			return
		}
	}
}

func (g *chaos) write() {
	g.n++
	name := fmt.Sprint("c", g.n)
	if g.tryManagers(func(ctx context.Context, c *control.API) error {
		_, err := c.Configs.Create(ctx, api.ConfigSpec{Annotations: api.Annotations{Name: name}, Data: []byte(name)})
		return err
	}) == nil {
		g.confirmed = append(g.confirmed, name)
	}
}

func (g *chaos) scale(want uint64) {
	g.want = want
	g.retry("scaled", func(ctx context.Context, c *control.API) error {
		svc, err := c.Services.Get(ctx, "web", false)
		if err != nil {
			return err
		}
		svc.Spec.Mode = api.ServiceMode{Replicated: &api.ReplicatedService{Replicas: &want}}
		_, err = c.Services.Update(ctx, svc.ID, svc.Version.Index, svc.Spec, control.ServiceOptions{})
		return err
	})
}

// update changes the swarm's spec.
func (g *chaos) update(what string, flags control.UpdateFlags, change func(*api.Spec)) {
	g.retry(what, func(ctx context.Context, c *control.API) error {
		sw, err := c.Swarm.Get(ctx)
		if err != nil {
			return err
		}
		change(&sw.Spec)
		return c.Swarm.Update(ctx, sw.Version.Index, sw.Spec, flags)
	})
}

// rotate starts a rotation of the root CA.
func (g *chaos) rotate() {
	g.logf("another root")
	g.update("begun to replace the root", control.UpdateFlags{}, func(s *api.Spec) { s.CAConfig.ForceRotate++ })
}

// lock enables autolock, or rotates the unlock key.
func (g *chaos) lock() {
	g.logf("another key")
	g.update("locked", control.UpdateFlags{RotateUnlockKey: len(g.keys) > 0}, func(s *api.Spec) { s.EncryptionConfig.AutoLockManagers = true })
	g.retry("told the key", g.fetchKey)
}

// unlock unlocks the locked managers. One that was away may need an older key, or one that the test has not
// fetched yet.
func (g *chaos) unlock() {
	for _, h := range g.Hosts {
		if h.off || h.Info(g.t.Context()).LocalNodeState != api.LocalNodeStateLocked {
			continue
		}
		var err error
		for _, key := range slices.Backward(g.keys) {
			if err = h.Unlock(g.t.Context(), key); err == nil {
				break
			}
		}
		if err != nil {
			_ = g.tryManagers(g.fetchKey) // may succeed only later, with a leader; all must be unlocked in the end
		}
	}
}

func (g *chaos) fetchKey(ctx context.Context, c *control.API) error {
	key, err := c.Swarm.UnlockKey(ctx)
	if err == nil && !slices.Contains(g.keys, key) {
		g.keys = append(g.keys, key)
	}
	return err
}

// fault is a failure of a host, and the recovery from it.
type fault struct {
	name       string
	can        func(*chaos, *Host) bool // precondition; nil if there is none
	begin, end func(*chaos, *Host)
}

// onHost adapts a method of Host to a fault's begin or end.
func onHost(f func(*Host)) func(*chaos, *Host) { return func(_ *chaos, h *Host) { f(h) } }

var faults = []fault{
	{"power cut", nil, onHost((*Host).Cut), onHost((*Host).Power)},
	{"daemon stopped", nil, onHost((*Host).Stop), onHost((*Host).Start)},
	{"cut off", nil, onHost(func(h *Host) { h.lan.Move(1, h.ip) }), onHost(func(h *Host) { h.lan.Move(0, h.ip) })},
	{"cut off with others", nil, onHost(func(h *Host) { h.lan.Move(2, h.ip) }), onHost(func(h *Host) { h.lan.Move(0, h.ip) })},
	{"disk full", nil, onHost(func(h *Host) { h.full.Store(true) }), onHost(func(h *Host) { h.full.Store(false) })},
	{"slow network", nil, func(g *chaos, h *Host) { h.lan.Slow(h.ip, time.Duration(1+g.r.IntN(800))*time.Millisecond) }, onHost(func(h *Host) { h.lan.Slow(h.ip, 0) })},
	{"bytes flipped on the way", nil, onHost(func(h *Host) { h.lan.Noisy(h.ip, true) }), onHost(func(h *Host) { h.lan.Noisy(h.ip, false) })},
	{"bytes flipped on disk", (*chaos).canLoseDisk, corruptLog, onHost((*Host).Power)},
	{"other role", (*chaos).logsComplete, changeRole, changeRole},
	{"gone for good", (*chaos).canLoseDisk, leave, rejoin},
}

// logsComplete reports whether no manager is missing log entries.
func (g *chaos) logsComplete(*Host) bool {
	if g.damaged == nil {
		return true
	}
	c, err := g.damaged.Control()
	if _, away := g.away[g.damaged]; away || err != nil {
		return false
	}
	log := c.Raft.(*raftlog.Log)
	if id, _ := log.Leader(); id == "" || log.MissingEntries() != nil {
		return false
	}
	g.damaged = nil
	return true
}

// canLoseDisk reports whether the swarm survives the loss of a host's disk.
func (g *chaos) canLoseDisk(h *Host) bool {
	if !g.logsComplete(h) {
		return false
	}
	managers := 0
	for _, o := range g.Hosts {
		if _, away := g.away[o]; !away && o != h {
			if _, err := o.Control(); err == nil {
				managers++
			}
		}
	}
	return managers >= 2
}

// corruptLog cuts a host's power and flips some bytes of its Raft log.
func corruptLog(g *chaos, h *Host) {
	_, err := h.Control()
	h.Cut()
	if err != nil {
		return // not a manager
	}
	g.damaged = h
	segments, err := filepath.Glob(filepath.Join(h.dir, "swarm", "raft", "wal", "*.wal"))
	if err != nil || len(segments) == 0 {
		return // it has only just become a manager
	}
	path := segments[g.r.IntN(len(segments))]
	b, err := os.ReadFile(path)
	if err != nil {
		g.t.Fatal(err)
	}
	used := len(b)
	for used > 1 && b[used-1] == 0 {
		used--
	}
	at := g.r.IntN(used)
	for i := at; i < min(at+1+g.r.IntN(64), used); i++ {
		b[i] ^= 0xA5
	}
	g.logf("%s: %d of %d in %s", h.name, at, used, filepath.Base(path))
	if err := os.WriteFile(path, b, 0o600); err != nil {
		g.t.Fatal(err)
	}
}

// changeRole promotes a worker or demotes a manager. A demotion may be refused to protect the quorum.
func changeRole(g *chaos, h *Host) {
	id := h.NodeID()
	g.retry("given another role", func(ctx context.Context, c *control.API) error {
		n, err := c.Nodes.Get(ctx, id)
		if err != nil {
			return err
		}
		if n.Spec.Role == api.NodeRoleWorker {
			n.Spec.Role = api.NodeRoleManager
		} else {
			n.Spec.Role = api.NodeRoleWorker
		}
		err = c.Nodes.Update(ctx, id, n.Version.Index, n.Spec)
		if n.Spec.Role == api.NodeRoleWorker && err != nil {
			g.logf("%s stays a manager: %v", h.name, err)
			return nil
		}
		return err
	})
}

// leave removes a host, and with it its containers, from the swarm.
func leave(g *chaos, h *Host) {
	id := h.NodeID()
	if _, err := h.Control(); err == nil {
		g.damaged = h
	}
	if err := h.Leave(g.t.Context(), true); err != nil {
		g.t.Errorf("%s does not leave: %v", h.name, err)
	}
	g.retry("removed", func(ctx context.Context, c *control.API) error {
		n, err := c.Nodes.Get(ctx, id)
		if errdefs.IsNotFound(err) {
			return nil
		}
		if err != nil {
			return err
		}
		if n.Spec.Role == api.NodeRoleManager { // too few managers were available when it left
			n.Spec.Role = api.NodeRoleWorker
			if err := c.Nodes.Update(ctx, id, n.Version.Index, n.Spec); err != nil {
				return err
			}
		}
		return c.Nodes.Remove(ctx, id, true)
	})
}

func rejoin(g *chaos, h *Host) {
	role := api.NodeRoleWorker
	if g.r.IntN(2) == 0 || g.damaged == h {
		role = api.NodeRoleManager
	}
	g.retry("joined by "+h.name, func(ctx context.Context, c *control.API) error { return g.tryJoin(ctx, c, h, role) })
}

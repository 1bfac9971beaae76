package entry

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways/provider"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Gateways is what the leader knows about the gateways.
type Gateways interface {
	// Working returns the ids of the nodes whose gateways work.
	Working(store.View) map[string]bool
	// Reached reports whether another node connects to a floating address of a holder, or none can check it.
	Reached(v store.View, holder string, addr netip.Addr) bool
	// ReportEntry receives the status for a version of the gateway's spec.
	ReportEntry(version uint64, status skepapi.EntryStatus)
}

// Loop keeps the records and assigns the floating addresses. The leader runs it.
type Loop struct {
	Store        *store.Store
	Propose      reconcile.Propose
	VerifyLeader func(context.Context) error
	Gateways     Gateways
	Tail         provider.Tail
	Log          *slog.Logger

	seen  map[string]observation // by node
	calls *calls
	jobs  sync.Map // has the ids of the jobs that a call waits for
	stale sync.Map // has skepapi.RecordStatus.Stale by fully qualified name
}

// Run plans and writes until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	l.seen, l.calls = nil, &calls{log: l.Log.With("component", "entry"), wake: make(chan struct{}, 1), bySubject: map[string]*call{}}
	defer l.Gateways.ReportEntry(0, skepapi.EntryStatus{})
	defer l.calls.running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	jobs := reconcile.ServiceSet{Has: func(s *cluster.Service) bool { return provider.IsJob(s, jobPrefix) }}
	return reconcile.Loop{
		Name: "entry", Store: l.Store, Log: l.Log, Propose: l.Propose, Wake: l.calls.wake,
		Kinds: []store.Kind{store.KindService, store.KindNode},
		Plan: func(now time.Time) (_ reconcile.Todo, again time.Time) {
			p := &pass{Loop: l, now: now, v: l.Store.View()}
			p.run(ctx)
			for _, s := range jobs.In(p.v) {
				if _, awaited := l.jobs.Load(s.ID); !awaited {
					p.todo.Add(store.Services.Delete(s))
				}
			}
			if p.settings.HasEntry() {
				again = now.Add(time.Second) // the checks of gateways are not in the store
			}
			return p.todo, again
		},
	}.Run(ctx)
}

// pass is one round of the loop.
type pass struct {
	*Loop
	now      time.Time
	v        store.View
	settings cluster.GatewaySettings
	version  uint64 // of the gateway's spec

	todo   reconcile.Todo
	status skepapi.EntryStatus
}

func (p *pass) run(ctx context.Context) {
	p.status.Problems = map[string]string{}
	if g := p.v.Gateway(); g != nil {
		p.settings, p.version = store.GatewaySettings(p.v), g.SpecVersion
	}
	active := p.settings.HasEntry() && p.v.Cluster().OwnsEntry(p.settings.EntrySettings)
	switch {
	case active:
		p.observe()
		p.keepFloats(ctx)
	case p.settings.HasEntry() && !p.v.Cluster().InDrill():
		p.status.Problems["its records and floating addresses"] = "this swarm was restored from a backup, so it changes no record and moves no address: " +
			"when the former swarm is gone, run `skep gateway update` with --records or --float again"
	}
	if active && len(p.settings.Records) > 0 {
		p.keepRecords(ctx)
		retryOrders(&p.todo, p.now, p.v)
	} else {
		for _, n := range p.v.Nodes() {
			setState(&p.todo, n, cluster.NodeDNS{})
		}
	}
	p.calls.sweep()
	p.Gateways.ReportEntry(p.version, p.status)
}

func (p *pass) observe() {
	working, seen := p.Gateways.Working(p.v), map[string]observation{}
	for _, n := range p.v.Nodes() {
		o, known := p.seen[n.ID]
		if works := working[n.ID] && n.Status.State == swarm.NodeStateReady; !known || o.works != works {
			o = observation{works, p.now}
		}
		seen[n.ID] = o
	}
	p.seen = seen
}

// ensure is calls.ensure, and adds the result to the status. Each `gateway update` changes the goal, and so ends a backoff.
func (p *pass) ensure(ctx context.Context, subject string, goal any, run func(context.Context) error) *call {
	c := p.calls.ensure(ctx, p.now, subject, fmt.Sprintf("%v (version %d)", goal, p.version), func(ctx context.Context) error {
		// To a leader that was cut off or frozen, all other nodes seem dead.
		if err := p.VerifyLeader(ctx); err != nil {
			return err
		}
		return run(ctx)
	})
	if c.err != nil {
		p.status.Problems[subject] = fmt.Sprintf("%.1000s", c.err)
	} else if !c.done {
		p.status.Pending = true
	}
	return c
}

func (p *pass) keepRecords(ctx context.Context) {
	plan := planRecords(p.now, p.v.Nodes(), p.seen, p.settings.Floats)
	if plan.problem != "" {
		p.status.Problems["the DNS records"] = plan.problem
	}
	written := true
	for _, name := range p.settings.Records {
		record := skepapi.RecordStatus{Name: name, Addrs: slices.Concat(plan.sets...)}
		if len(plan.sets) > 0 {
			record.Written = p.ensure(ctx, name, record.Addrs, func(ctx context.Context) error { return p.writeRecords(ctx, p.settings, name+".", plan) }).done
		}
		if stale, found := p.stale.Load(name + "."); found {
			record.Stale = stale.([]netip.Addr)
		}
		written = written && record.Written
		p.status.Records = append(p.status.Records, record)
	}
	for _, m := range plan.members {
		state := m.state(p.now, p.settings.TTL(), written)
		if setState(&p.todo, m.Node, state); !state.Listed {
			p.status.Unlisted = append(p.status.Unlisted, m.Hostname()+": "+m.excluded)
		}
	}
	slices.Sort(p.status.Unlisted)
}

func (p *pass) keepFloats(ctx context.Context) {
	nodes := p.v.Nodes()
	for _, f := range p.settings.Floats {
		float := skepapi.FloatStatus{Addr: f.Addr()}
		if i := slices.IndexFunc(nodes, func(n *cluster.Node) bool { return n.Holds(f.Addr()) }); i >= 0 {
			holder := nodes[i]
			c := p.ensure(ctx, f.Addr().String(), holder.ID, func(ctx context.Context) error { return p.assign(ctx, p.settings, f.Addr(), holder) })
			if c.done && !p.Gateways.Reached(p.v, holder.ID, f.Addr()) {
				c.done, c.due = false, p.now
			}
			float.Holder, float.Verified = holder.Hostname(), c.done
		} else {
			p.ensure(ctx, f.Addr().String(), "a holder", awaitHolder)
		}
		p.status.Floats = append(p.status.Floats, float)
	}
	for _, n := range nodes {
		if image := p.settings.FloatImage; image != "" && n.Ready() && p.seen[n.ID].works {
			p.ensure(ctx, "--float-image on node "+n.Hostname(), image, func(ctx context.Context) error { return p.pull(ctx, image, n.ID) })
		}
	}
}

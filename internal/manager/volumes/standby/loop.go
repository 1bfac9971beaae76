package standby

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Loop runs the plan and its jobs. Its other methods may be called at any time, and know no standbys unless it runs.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	NewID   func() string
	Nodes   datacall.Connect
	Rules
	Log *slog.Logger

	mu    sync.Mutex // guards the fields below, and all that they refer to
	facts *facts     // nil unless it runs
	last  *planner
	units []*Unit // of last
}

// Rules has what the code of other loops decides, since no loop imports another.
type Rules struct {
	// Suits reports whether a service could run on a node if that were active and had room.
	Suits func(*swarm.ServiceSpec, *cluster.Node) bool
	// Pull returns the request by which a node gets the image of a service.
	Pull func(store.View, *cluster.Service) datacall.Request
	// BackupsOf returns the runs that back up a service, and Request the writes that begin them.
	BackupsOf func(store.View, *cluster.Service, *cluster.BackupTarget) []*cluster.Backup
	Request   func(runs []*cluster.Backup, now time.Time, newID func() string) []store.Change
	// Recover begins the recovery of volumes from their options.
	Recover func(context.Context, []Option) error
}

const (
	// callTimeout limits the calls that copy nothing.
	callTimeout = 30 * time.Second
	// copyTimeout limits the others.
	copyTimeout = 24 * time.Hour
	// maxInventory limits the standbys, and the restore points, that are taken from a node.
	maxInventory = 10_000
)

// Run plans and works until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	l.edit(func() { l.facts = newFacts() })
	defer l.edit(func() { l.facts, l.last, l.units = nil, nil, nil })

	workers := reconcile.NewWorkers()
	defer workers.Close()

	return reconcile.Loop{
		Name: "standby", Store: l.Store, Log: l.Log, Propose: l.Propose, Wake: workers.Ended,
		Kinds: []store.Kind{
			store.KindService, store.KindNode, store.KindCluster, store.KindLocalVolume, store.KindTransfer, store.KindBackupTarget, store.KindBackup,
		},
		Plan: func(now time.Time) (todo reconcile.Todo, again time.Time) {
			v := l.Store.View()
			units := l.unitsOf(v)

			l.mu.Lock()
			p := plan(now, v, units, l.facts, &l.Rules)
			l.last, l.units = p, units
			l.mu.Unlock()

			work := map[string]func(context.Context){}
			for _, j := range p.jobs {
				work[j.key()] = func(ctx context.Context) { l.do(ctx, j) }
			}
			workers.Sync(ctx, work)

			for _, batch := range p.backups {
				todo.Add(l.Request(batch, now, l.NewID)...)
			}
			return todo, p.again
		},
	}.Run(ctx)
}

func (l *Loop) edit(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
}

// call makes a call that must end within a time.
func (l *Loop) call(ctx context.Context, limit time.Duration, nodeID string, req datacall.Request) (datacall.Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	return l.Nodes.Call(ctx, l.Store.View().Node(nodeID), req, nil, nil)
}

// do does a job, and records its result in the facts.
func (l *Loop) do(ctx context.Context, j job) {
	var err error

	switch j := j.(type) {
	case readInventory:
		l.readInventory(ctx, j)
		return
	case makePass:
		l.makePass(ctx, j)
		return
	case pullImage:
		_, err = l.call(ctx, time.Hour, j.nodeID, l.Pull(l.Store.View(), j.service))
	case retire:
		_, err = l.call(ctx, time.Hour, j.nodeID, datacall.Request{Op: datacall.Retire, Standbys: []datacall.Standby{j.standby}, Suffix: j.suffix})
		l.outdate(j.nodeID)
	case dropPoint:
		_, err = l.call(ctx, time.Hour, j.nodeID, datacall.Request{Op: datacall.DropPoint, Backup: j.id})
		l.outdate(j.nodeID)
	case recoverUnit:
		err = l.recoverUnit(ctx, j.unit)
	}

	if ctx.Err() != nil {
		return
	}
	l.edit(func() { l.facts.tried[j.key()] = time.Now() })
	if err != nil {
		l.Log.Debug("work for a standby has failed, will retry", "job", j.key(), "err", err)
	}
}

// outdate has the inventory of a node read again.
func (l *Loop) outdate(nodeID string) {
	l.edit(func() {
		if have := l.facts.nodes[nodeID]; have != nil {
			have.read = time.Time{}
		}
	})
}

func (l *Loop) readInventory(ctx context.Context, j readInventory) {
	reply, err := l.call(ctx, callTimeout, j.nodeID, datacall.Request{Op: datacall.Inventory})
	have := &inventory{standbys: map[string]datacall.Standby{}, read: time.Now(), basis: j.basis}
	have.points = reply.Points[:min(len(reply.Points), maxInventory)]

	for _, x := range reply.Standbys[:min(len(reply.Standbys), maxInventory)] {
		if x.At.Sub(have.read) > reconcile.ClockSkew { // a clock was wrong, so its age is not known
			x.At = time.Unix(0, 0)
		}
		if cluster.ValidVolumeName(x.Name) {
			have.standbys[x.Name] = x
		}
	}

	l.edit(func() {
		if err != nil {
			last := cmp.Or(l.facts.nodes[j.nodeID], have)
			have.standbys, have.points, have.failing = last.standbys, last.points, cmp.Or(last.failing, have.read)
		}
		l.facts.nodes[j.nodeID] = have
	})
}

// recoverUnit recovers a unit if the nodes with its standbys consent.
func (l *Loop) recoverUnit(ctx context.Context, u *Unit) error {
	var options []Option
	l.edit(func() { options = l.facts.optionsOf(time.Now(), l.Store.View(), u) })

	for _, o := range options {
		req := datacall.Request{Op: datacall.Claim, Standbys: o.Set.Standbys(), Automatic: true}
		if _, err := l.call(ctx, copyTimeout, o.Holder, req); err != nil {
			return err
		}
	}

	l.Log.Warn("recovering the volumes of a lost node automatically", "node", u.Home, "volumes", u.Sets[0].Names())

	return l.Recover(ctx, options)
}

// NodeWith returns the host name of the node with the newest standby of a volume, or "". l may be nil.
func (l *Loop) NodeWith(volume string) (hostname string) {
	if l == nil {
		return ""
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	for _, u := range l.units {
		for _, s := range u.Sets {
			if !slices.Contains(s.Names(), volume) {
				continue
			}
			if n, _ := l.facts.newestStandby(l.Store.View(), s); n != nil {
				return n.Hostname()
			}
		}
	}

	return ""
}

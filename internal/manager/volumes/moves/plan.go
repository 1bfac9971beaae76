// Package moves keeps track of where the data of volumes is, and brings it to another node: when a service that
// keeps its data must leave one, on request, and from a backup. The leader runs it.
//
// The plan writes the home of volumes, begins the moves that drains and constraints need, and ends transfers. The steps
// in between take long, and run in their own goroutines; see steps.go.
package moves

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const (
	// steadyTime is how long the tasks must serve after a move until its source is deleted.
	steadyTime = 5 * time.Second
	// A move that has failed is tried again after retryMove, or after retrySearch if it has found no node.
	retryMove, retrySearch = time.Minute, 10 * time.Second
	// keepEnded is how long clients can read an ended transfer.
	keepEnded = 24 * time.Hour
)

// Plan returns the writes and the time of the next check. services are those with named volumes or the label
// skep.one-node. It leaves the ids of new transfers to newID.
func Plan(now time.Time, v store.View, services []*cluster.Service, newID func() string) (reconcile.Todo, time.Time) {
	if v.Recovery() != nil {
		return nil, time.Time{}
	}
	services = slot.WithReplicaVolumes(v, services)
	p := &planner{now: now, v: v, services: services, newID: newID, written: map[string]bool{}}
	for _, s := range services {
		for _, t := range v.TasksOf(s.ID) {
			p.recordUse(s, t)
		}
	}
	for _, o := range store.LocalVolumes.List(v) {
		p.tidy(o)
		p.setAsideReturned(o)
	}
	for _, t := range store.Transfers.List(v) {
		p.follow(t)
	}
	if len(p.todo) == 0 { // moves are planned only when no other write is pending
		p.beginMoves()
		p.gatherGroups()
	}
	return p.todo, p.again
}

type planner struct {
	now      time.Time
	v        store.View
	services []*cluster.Service
	newID    func() string
	written  map[string]bool // the volumes that this pass has written
	todo     reconcile.Todo
	again    time.Time // when the next pass is due; zero if none is
}

func (p *planner) put(o *cluster.LocalVolume) {
	p.written[o.Name] = true
	p.todo.Add(store.PutVolume(o))
}

// passed reports whether a wait is over. If it is not, there is another pass at its end.
func (p *planner) passed(from time.Time, wait time.Duration) bool {
	end := reconcile.After(from, wait, p.now)
	if end.After(p.now) {
		p.again = reconcile.Sooner(p.again, end)
	}
	return !end.After(p.now)
}

// needsHold reports whether a transfer or a backup may still need its hold.
func (p *planner) needsHold(id string) bool {
	if t := store.Transfers.Get(p.v, id); t != nil {
		return t.Phase == cluster.TransferStopping || t.Phase == cluster.TransferInstalling
	}
	b := store.Backups.Get(p.v, id)
	return b != nil && b.State == cluster.BackupRunning
}

// follow ends a transfer whose services are healthy or which has no reason any more, and deletes an old one.
func (p *planner) follow(t *cluster.Transfer) {
	removed := func(c cluster.Chore) bool { return p.v.Node(c.NodeID) == nil }
	switch {
	case slices.ContainsFunc(t.Chores, removed):
		c := *t
		c.Chores = slices.DeleteFunc(slices.Clone(t.Chores), removed)
		p.todo.Add(store.Transfers.Update(&c))
	case t.Phase == cluster.TransferStarting:
		p.awaitHealth(t)
	case t.Phase == cluster.TransferCopying && t.Automatic && p.v.Node(t.From).Up() && !p.mustMove(t):
		p.todo.Add(store.Transfers.Update(t.Fail("the service no longer has to leave the node", p.now)))
	case !t.Ended() || len(t.Chores) > 0:
	case t.Automatic && t.Phase == cluster.TransferFailed && !p.mustMove(t), p.passed(t.Since, keepEnded):
		p.todo.Add(store.Transfers.Delete(t))
	}
}

// mustMove reports whether the reason for an automatic move still holds.
func (p *planner) mustMove(move *cluster.Transfer) bool {
	for _, id := range move.Services {
		for _, t := range p.v.TasksOf(id) {
			if !t.Active() {
				continue
			}
			if from, names := slot.Leaving(p.v, t); from == move.From && move.Has(names...) {
				return true
			}
		}
	}
	return p.groupNeedsMove(move)
}

// awaitHealth ends a transfer when the tasks with its volumes serve. The source of a move is deleted then. If the
// services have been removed or scaled down before that, no task has shown that the copy works, and the source is only
// set aside.
func (p *planner) awaitHealth(t *cluster.Transfer) {
	healthy, problem, hasReplicas := true, "", len(t.Services) == 0
	for _, id := range t.Services {
		for _, replica := range slot.Places(p.v.TasksOf(id)) {
			last := replica.Tasks[len(replica.Tasks)-1]
			// The task of a job stays wanted after it has ended, and never serves.
			if !slot.UsesAny(p.v, last, t.Names()...) || last.Status.State.Terminal() && cluster.Job(p.v.Service(id).Spec) {
				continue
			}
			ok, reason := p.replicaServes(replica, t.Since)
			healthy, problem, hasReplicas = healthy && ok, cmp.Or(problem, reason), hasReplicas || len(replica.Wanted()) > 0
		}
	}
	switch {
	case healthy && hasReplicas:
		p.todo.Add(store.Transfers.Update(finish(t, cluster.ChoreDrop, p.v, p.now)))
	case healthy:
		p.todo.Add(store.Transfers.Update(finish(t, cluster.ChoreSetAside, p.v, p.now)))
	case slices.ContainsFunc(store.Transfers.List(p.v), func(x *cluster.Transfer) bool { return x.Busy() && slices.Contains(x.After, t.ID) }):
		// The tasks may wait for the rest of their restore.
	case problem != t.Err:
		c := *t
		c.Err = problem
		p.todo.Add(store.Transfers.Update(&c))
	}
}

// replicaServes reports whether a replica has served for steadyTime. One that is no longer wanted counts too, unless it
// has failed. problem is set if its tasks keep failing after the time since, or if its task has been pending for long.
func (p *planner) replicaServes(replica slot.Place, since time.Time) (ok bool, problem string) {
	last := replica.Tasks[len(replica.Tasks)-1]
	failures := slices.DeleteFunc(slices.Clone(replica.Tasks), func(t *cluster.Task) bool {
		return t.UpdatedAt.Before(since) || t.Status.State != cluster.StateFailed && t.Status.State != cluster.StateRejected
	})
	switch wanted := len(replica.Wanted()) > 0; {
	case last.Status.Serving:
		return p.passed(last.Status.At, steadyTime), ""
	case len(failures) >= 3 || len(failures) > 0 && !wanted:
		return false, "the task fails: " + failures[len(failures)-1].Status.Err
	case last.Status.State == cluster.StatePending && last.Status.Err != "" && p.passed(since, 30*time.Second):
		return false, "the task waits: " + last.Status.Err
	default:
		return !wanted, ""
	}
}

// finish returns a transfer that is done, with the chores for the source of a move.
func finish(t *cluster.Transfer, op cluster.ChoreOp, v store.View, now time.Time) *cluster.Transfer {
	done := t.In(cluster.TransferDone, now)
	if t.Source == cluster.FromNode {
		done.Chores = slices.Concat(t.Chores, chores(v, op, t.From, t.Names()))
	}
	return done
}

// chores returns a chore for each of the volumes that a node has.
func chores(v store.View, op cluster.ChoreOp, nodeID string, names []string) (all []cluster.Chore) {
	for _, name := range names {
		if c := v.LocalVolume(name).CopyOn(nodeID); c != nil {
			all = append(all, cluster.Chore{NodeID: nodeID, Op: op, Volume: name, Copy: c.ID})
		}
	}
	return all
}

// beginMoves requests a move for the volumes of each task that cannot run where they are.
func (p *planner) beginMoves() {
	for _, s := range p.services {
		for _, t := range p.v.TasksOf(s.ID) {
			if !t.Active() {
				continue
			}
			from, names := slot.Leaving(p.v, t)
			// A task that runs elsewhere on a copy of its own is no reason to move the volume.
			if from == "" || !p.v.Node(from).Up() || p.written[names[0]] || t.MayBeAlive() && t.NodeID != from {
				continue
			}
			p.request(from, "", names)
		}
	}
}

// request requests an automatic move, if it is due. If to is empty, the scheduler selects the node.
func (p *planner) request(from, to string, names []string) {
	move := WithGroups(p.v, p.services, from, names)
	for _, name := range move.Names() {
		p.written[name] = true
	}
	if writes, due := p.supersede(move); due {
		move.ID, move.To, move.Source, move.Automatic = p.newID(), to, cluster.FromNode, true
		p.todo.Add(append(writes, store.Transfers.Create(move.In(cluster.TransferRequested, p.now)))...)
	}
}

// supersede reports whether a move may begin: no transfer of its volumes is busy, and the wait after failed automatic
// moves is over. It also returns the writes that delete those failed moves.
func (p *planner) supersede(move *cluster.Transfer) (writes []store.Change, due bool) {
	for _, t := range store.Transfers.List(p.v) {
		wait := retryMove
		if t.To == "" {
			wait = retrySearch
		}
		switch {
		case !t.Has(move.Names()...):
		case t.Busy():
			return nil, false
		case !t.Automatic || t.Phase != cluster.TransferFailed:
		case !p.passed(t.Since, wait):
			return nil, false
		case len(t.Chores) == 0:
			writes = append(writes, store.Transfers.Delete(t))
		}
	}
	return writes, true
}

// isFormerDirectory reports whether a volume stands for a directory of a node that its service no longer mounts.
func isFormerDirectory(v store.View, o *cluster.LocalVolume) bool {
	s := v.ServiceByName(o.Replica.Service)
	return o.Directory() != "" && s != nil && !slot.Fits(s.Spec, o.Replica)
}

// Together returns a transfer of volumes from a node, with the other volumes there that their tasks need, and with the
// services of these tasks. services are those with named volumes.
func Together(v store.View, services []*cluster.Service, from string, names []string) *cluster.Transfer {
	move := &cluster.Transfer{From: from}
	names, services = slices.Clone(names), slot.WithReplicaVolumes(v, services)
	// Repeat until no volume is added: each new one may belong to further tasks.
	for known := 0; known < len(names); {
		known = len(names)
		for _, o := range v.ReplicaVolumes("") { // also if their service is removed or has no replica now
			isThere := o.Home == from && !o.Missing() && !isFormerDirectory(v, o)
			if isThere && !slices.Contains(names, o.Name) && slices.ContainsFunc(names, o.AnchoredAt) {
				names = append(names, o.Name)
			}
		}
		for _, s := range services {
			for _, t := range v.TasksOf(s.ID) {
				// Only active replicas count that are on the node or have none yet. Tasks of global services never move.
				if !t.Active() || t.Slot == 0 || t.NodeID != "" && t.NodeID != from || !slot.UsesAny(v, t, names...) {
					continue
				}
				for _, u := range slot.Uses(v, t) {
					if (u.Own || u.Keep || u.Copy) && !slices.Contains(move.Services, s.ID) {
						move.Services = append(move.Services, s.ID)
					}
					if c := u.Volume.CopyOn(from); (u.Own || u.Keep) && c != nil && slot.Home(v, u.Volume) == from &&
						!u.Volume.Missing() && slot.Owns(s, u.Name, c) && !slices.Contains(names, u.Name) {
						names = append(names, u.Name)
					}
				}
			}
		}
	}
	slices.Sort(names)
	for _, name := range names {
		volume := cluster.TransferVolume{Name: name, ID: v.LocalVolume(name).IDOn(from)}
		if c := v.LocalVolume(name).CopyOn(from); c != nil {
			volume.Labels = c.Labels
		}
		move.Volumes = append(move.Volumes, volume)
	}
	return move
}

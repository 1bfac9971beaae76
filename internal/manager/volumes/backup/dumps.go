package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// A database is ready for its dump when its dump command has succeeded readyProbes times in a row, a second apart: many
// images restart their server after they have initialised an empty volume. The dump is loaded anyway after probeTime,
// since some commands fail without data.
const (
	readyProbes = 10
	probeTime   = 3 * time.Minute
)

// ConfirmDump returns the writes that end store.AwaitsDump, or an error if the leader is still at work on a dump.
func ConfirmDump(v store.View, s *cluster.Service) ([]store.Change, error) {
	awaited := store.AwaitsDump(v, s)
	if awaited == nil {
		return nil, nil
	}
	dumps := v.Cluster().UnloadedDumps[s.ID]
	if slices.ContainsFunc(dumps, func(id string) bool { return v.Cluster().DumpLoads[id].Active() }) {
		return nil, errs.Conflictf("service %s: %v", s.Spec.Name, awaited)
	}

	changes := markLoaded(v, s.ID, dumps...)
	for _, id := range dumps {
		changes = append(changes, stopForPassword(v, s, id)...)
	}

	return changes, nil
}

// markLoaded returns the write that ends the wait of a service for these dumps.
func markLoaded(v store.View, serviceID string, dumps ...string) []store.Change {
	c := *v.Cluster()
	c.UnloadedDumps, c.DumpLoads = maps.Clone(c.UnloadedDumps), maps.Clone(c.DumpLoads)
	maps.DeleteFunc(c.DumpLoads, func(id string, _ cluster.DumpLoad) bool { return slices.Contains(dumps, id) })
	rest := slices.DeleteFunc(slices.Clone(c.UnloadedDumps[serviceID]), func(id string) bool { return slices.Contains(dumps, id) })
	if delete(c.UnloadedDumps, serviceID); len(rest) > 0 {
		c.UnloadedDumps[serviceID] = rest
	}
	return []store.Change{store.PutCluster(&c)}
}

// DumpedVolume returns the present name of the volume whose data a dump of a service has, or "" if that is not known.
func DumpedVolume(v store.View, s *cluster.Service, dump *cluster.Backup) string {
	t := replicaOf(v, s, dump)
	if t == nil {
		return ""
	}
	mounts := slot.Coverage(v, t)
	// The dump's own record comes first, since Coverage cannot find the database in a volume that is empty or lost.
	for _, d := range mounts {
		same := func(x cluster.TransferVolume) bool {
			return x.Name == d.Use.Name || x.ID != "" && x.ID == v.EditVolume(d.Use.Name).ID
		}
		if len(dump.Dumped) == 1 && d.Use.Name != "" && same(dump.Dumped[0]) {
			return d.Use.Name
		}
	}
	// A dump that names no volume stands for the replica's only mount. Coverage does not say so if the service no longer
	// has a dump command.
	if len(mounts) == 1 && len(dump.Dumped) == 0 && !dump.Spare {
		mounts[0].Cover = slot.ByDump
	}
	return slot.DumpedVolume(mounts)
}

// LoadedVolumes returns the writable volumes that belong to the replica of a dump, and whether it writes elsewhere too.
func LoadedVolumes(v store.View, s *cluster.Service, dump *cluster.Backup) (volumes []cluster.TransferVolume, elsewhere bool) {
	t := replicaOf(v, s, dump)
	if t == nil {
		return nil, false
	}
	for _, u := range slot.Uses(v, t) {
		home := slot.Home(v, u.Volume)
		if c := u.Volume.CopyOn(home); (u.Own || u.Keep) && u.Writes && u.Volume.Directory() == "" && slot.Owns(s, u.Name, c) {
			x := cluster.TransferVolume{Name: u.Name, ID: v.EditVolume(u.Name).ID, Target: u.Target}
			if c != nil {
				x.Labels = c.Labels
			}
			volumes = append(volumes, x)
		}
	}
	return volumes, slices.ContainsFunc(slot.Coverage(v, t), func(d slot.DataMount) bool { return !(&cluster.Transfer{Volumes: volumes}).Has(d.Use.Name) })
}

// replicaOf returns the current task of the replica that has made a dump, or nil.
func replicaOf(v store.View, s *cluster.Service, dump *cluster.Backup) *cluster.Task {
	for _, t := range replicas(v, s) {
		if slotOf(v, t) == dump.Slot {
			return t
		}
	}
	return nil
}

// CancelLoads returns the write that keeps dumps from being loaded over the data that a transfer brings.
func CancelLoads(v store.View, t *cluster.Transfer) (changes []store.Change) {
	if v.Cluster() == nil || t.Source == cluster.FromNode || t.Source == cluster.FromEmpty && t.Backup == "" {
		return nil
	}
	c := *v.Cluster()
	c.DumpLoads = maps.Clone(c.DumpLoads)
	for serviceID, dumps := range c.UnloadedDumps {
		for _, id := range dumps {
			s, dump := v.Service(serviceID), store.Backups.Get(v, id)
			if s == nil || dump == nil || !c.DumpLoads[id].Active() {
				continue
			}
			if task := replicaOf(v, s, dump); task == nil || slot.UsesAny(v, task, t.Names()...) {
				c.DumpLoads[id] = cluster.DumpLoad{State: cluster.BackupFailed, Err: "another restore has cancelled the load"}
			}
		}
	}
	if maps.Equal(c.DumpLoads, v.Cluster().DumpLoads) {
		return nil
	}
	return []store.Change{store.PutCluster(&c)}
}

// addLoads adds the work of loading dumps.
func (l *Loop) addLoads(v store.View, work map[string]func(context.Context)) {
	if v.Cluster() == nil || v.Recovery() != nil {
		return
	}
	for serviceID, dumps := range v.Cluster().UnloadedDumps {
		for _, id := range dumps {
			if v.Service(serviceID) != nil && v.Cluster().DumpLoads[id].Active() {
				work["load "+id] = (&load{Loop: l, serviceID: serviceID, dumpID: id}).drive
			}
		}
	}
}

// load loads a dump into a replica.
type load struct {
	*Loop
	serviceID, dumpID string
}

// drive executes the load and records its result.
func (l *load) drive(ctx context.Context) {
	var reply datacall.Reply
	var err error
	switch l.Store.View().Cluster().DumpLoads[l.dumpID].State {
	case cluster.BackupPending:
		reply, err = l.do(ctx, func() error {
			return l.edit(ctx, func(v store.View) []store.Change { return l.put(v, cluster.DumpLoad{State: cluster.BackupRunning}) })
		})
	case cluster.BackupRunning:
		err = errors.New("the leader was lost while it loaded the dump")
	default:
		return
	}
	if err == nil {
		err = l.edit(ctx, func(v store.View) []store.Change { return markLoaded(v, l.serviceID, l.dumpID) })
	} else {
		failure := cluster.DumpLoad{State: cluster.BackupFailed, Err: datacall.Clip(err.Error()), Output: datacall.Clip(reply.Output)}
		err = l.edit(ctx, func(v store.View) []store.Change {
			if !v.Cluster().DumpLoads[l.dumpID].Active() { // another restore has cancelled it
				return nil
			}
			undo := l.undo(v)
			if undo == nil {
				return l.put(v, failure)
			}
			undone := failure
			undone.Undo = undo.ID
			return append(l.put(v, undone), store.Transfers.Create(undo))
		})
	}
	if err != nil {
		reconcile.Sleep(ctx, time.Minute) // the loop would start it again at once
	}
}

// put returns the write of the load's state.
func (l *load) put(v store.View, state cluster.DumpLoad) []store.Change {
	c := *v.Cluster()
	c.DumpLoads = maps.Collect(maps.All(c.DumpLoads))
	c.DumpLoads[l.dumpID] = state
	return []store.Change{store.PutCluster(&c)}
}

// undo returns the transfer that brings back the data which the restore of the dump has set aside, or nil if there is none.
func (l *load) undo(v store.View) *cluster.Transfer {
	for _, t := range store.Transfers.List(v) {
		// Only the restore whose volume is still in use counts. A copy has the id of the transfer that has made it.
		name := t.Volumes[0].Name
		if t.Backup != l.dumpID || v.EditVolume(name).Copy != t.ID || len(t.SetAside) == 0 || len(t.Volumes) > 1 {
			continue
		}
		former := v.LocalVolume(t.SetAside[0])
		if c := former.CopyOn(t.To); c != nil && t.From == t.To {
			undo := &cluster.Transfer{
				ID: l.NewID(), Source: cluster.FromExisting, From: t.To, To: t.To, Services: t.Services,
				Volumes: []cluster.TransferVolume{{Name: name, Original: former.Name, ID: former.IDOn(t.To), Labels: c.Labels}},
			}
			return undo.In(cluster.TransferRequested, time.Now())
		}
	}
	return nil
}

// LoadCopy loads a dump of another service into the empty database of an isolated copy, and records nothing. output is the
// end of what a command that has failed has written.
func (l *Loop) LoadCopy(ctx context.Context, serviceID, dumpID string) (output string, _ error) {
	reply, err := (&load{Loop: l, serviceID: serviceID, dumpID: dumpID}).do(ctx, func() error { return nil })
	return reply.Output, err
}

// do loads the dump. It calls begin when the database is ready for that.
func (l *load) do(ctx context.Context, begin func() error) (none datacall.Reply, err error) {
	if err := l.awaitDatabase(ctx); err != nil {
		return none, err
	}
	r, req, err := l.request(ctx, datacall.Load)
	if err != nil {
		return none, err
	}
	if err := begin(); err != nil {
		return none, err
	}
	ctx, cancel := r.withTimeout(ctx)
	defer cancel()
	req.Repository, req.Snapshot = r.target.Repository(r.b.Repository), r.b.Snapshot
	if reply, err := r.call(ctx, req); err != nil {
		return reply, err
	}

	return none, l.resetPassword(ctx)
}

// awaitDatabase returns when the program in the replica's task is ready for the dump.
func (l *load) awaitDatabase(ctx context.Context) error {
	var container string
	var deadline time.Time
	for successes := 0; successes < readyProbes && reconcile.Sleep(ctx, time.Second); {
		r, req, err := l.request(ctx, datacall.Probe)
		if err != nil {
			return err
		}
		if req.Container != container {
			container, deadline, successes = req.Container, time.Now().Add(probeTime), 0
		} else if time.Now().After(deadline) {
			break
		}
		probe, cancel := context.WithDeadline(ctx, deadline)
		_, err = r.call(probe, req)
		cancel()
		if successes++; err != nil {
			successes = 0
		}
	}
	return ctx.Err()
}

// request waits until the replica's task runs, and returns a run on its node with a request for its container.
func (l *load) request(ctx context.Context, op datacall.Op) (r *run, req datacall.Request, err error) {
	err = reconcile.Await(ctx, l.Store, func(v store.View) (bool, error) {
		s, dump := v.Service(l.serviceID), store.Backups.Get(v, l.dumpID)
		switch {
		case s == nil || dump == nil || v.Target(dump.Target) == nil:
			return false, errors.New("the dump or its target was removed")
		case s.Options().BackupLoadCommand == nil:
			return false, fmt.Errorf("the label %s was removed", labels.BackupLoadCommand)
		}
		r = &run{Loop: l.Loop, b: *dump, target: v.Target(dump.Target)}
		req = datacall.Request{Op: op, Command: s.Options().BackupLoadCommand, Author: limitedAuthor(s)}
		if op == datacall.Probe {
			req.Command = s.Options().BackupCommand
		}
		if t := replicaOf(v, s, dump); t != nil {
			r.b.Service, r.b.NodeID = s.Spec.Name, t.NodeID
			req.Container, _ = r.container(v, s)
		}
		return req.Container != "", nil
	}, store.KindTask, store.KindService)
	return r, req, err
}

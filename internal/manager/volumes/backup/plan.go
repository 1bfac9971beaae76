// Package backup makes the backups of services, of the swarm's state and of images that no registry has. It checks and
// prunes their repositories, and brings a lost swarm back from them. The leader runs it.
//
// Each run is a cluster.Backup. The plan requests those that are due, and starts them so that a repository has one at a
// time, and a node one backup of volumes. They then run beside it; see run.go.
package backup

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

const (
	// retryFailed is how long after a failure a scheduled run is repeated, unless its next time comes first.
	retryFailed = time.Hour
	// minInterval is the time between two runs of a schedule that would be faster.
	minInterval = time.Minute
	pruneEvery  = "@every 24h"
	// checkPercent is the part of the data that a scheduled check reads.
	checkPercent = 10
	// Of the runs without a snapshot, the last keepRuns of each series stay for keepFor, and the very last one longer.
	keepRuns = 3
	keepFor  = 35 * 24 * time.Hour
	// statePatience is how long a backup of the state waits for those of services.
	statePatience = 10 * time.Minute
	// startPatience is how long a backup waits for the tasks to start.
	startPatience = 2 * time.Minute
	// maxDumps is how many dumps run on a node at a time.
	maxDumps = 4
)

// mayHaveBackups reports whether the spec of a service gives it backups, or volumes that may be kept.
func mayHaveBackups(s *cluster.Service) bool { return s.Options().Backup != "" || slot.HasVolumes(s) }

// Plan returns the writes and the time of the next check. services has at least those with a label for backups
// or with named volumes.
func Plan(now time.Time, v store.View, services []*cluster.Service, newID func() string) (reconcile.Todo, time.Time) {
	if v.Recovery() != nil {
		return nil, time.Time{}
	}
	p := &planner{now: now, v: v, all: store.Backups.List(v), newID: newID}
	p.past = slices.DeleteFunc(slices.Clone(p.all), func(b *cluster.Backup) bool {
		return b.Swarm != "" || b.Over() && b.Requested.Sub(now) > reconcile.ClockSkew
	})
	for _, s := range slot.WithReplicaVolumes(v, services) {
		if target := TargetOf(v, s); target != nil && !target.ReadOnly && store.AwaitsDump(v, s) == nil && p.serviceIsDue(s) {
			p.request(OfService(v, s, target)...)
		}
	}
	for _, target := range store.BackupTargets.List(v) {
		if !target.ReadOnly {
			p.maintain(target)
		}
	}
	p.start()
	p.forget()
	p.identify()
	return p.todo, p.again
}

type planner struct {
	now   time.Time
	v     store.View
	all   []*cluster.Backup
	past  []*cluster.Backup // without those of other swarms, and those that a wrong clock has put into the future
	newID func() string
	todo  reconcile.Todo
	again time.Time // of the next check; zero if none is needed
}

// serviceIsDue reports whether a service needs a run of its schedule.
func (p *planner) serviceIsDue(s *cluster.Service) bool {
	schedule := slot.BackupSchedule(p.v, s)
	if schedule == "" {
		return false
	}

	ofService := func(b *cluster.Backup) bool { return b.OfService() && b.Service == s.Spec.Name }
	batch := slot.LastBatch(p.past, func(b *cluster.Backup) bool { return ofService(b) && b.OfSchedule() })
	if s.Options().Backup != "" {
		return p.due(schedule, s.CreatedAt, batch) || p.restoredSince(slot.LastBatch(p.past, ofService))
	}

	// No user has asked for the default, whose freeze may be long. So it is neither made up for nor repeated by day.
	if slices.ContainsFunc(batch, func(b *cluster.Backup) bool { return !b.Over() }) {
		return false
	}
	starts := []time.Time{s.CreatedAt, TargetOf(p.v, s).CreatedAt, p.now.Add(-time.Hour)}
	if len(batch) > 0 {
		starts = append(starts, batch[0].Requested)
	}

	return p.due(schedule, slices.MaxFunc(starts, time.Time.Compare), nil)
}

// due reports whether a schedule needs another run after its last batch, or after start. Missed times lead to one run.
// If the next run is in the future, due moves p.again up to it.
func (p *planner) due(schedule string, start time.Time, batch []*cluster.Backup) bool {
	if slices.ContainsFunc(batch, func(b *cluster.Backup) bool { return !b.Over() }) {
		return false
	}
	if start.Sub(p.now) > reconcile.ClockSkew { // a clock was wrong
		start = p.now.AddDate(-1, 0, 0)
	}
	if len(batch) > 0 && batch[0].Requested.After(start) {
		start = batch[0].Requested
	}
	at := slot.NextBackup(schedule, start)
	if len(batch) > 0 && !at.IsZero() && at.Sub(start) < minInterval && slot.NextBackup(schedule, at).Sub(at) < minInterval {
		at = start.Add(minInterval)
	}
	if failure := slot.Failure(batch); failure != nil && !at.IsZero() {
		at = reconcile.Sooner(at, failure.Ended.Add(retryFailed))
	}
	if at.After(p.now) {
		p.again = reconcile.Sooner(p.again, at)
	}
	return !at.IsZero() && !at.After(p.now)
}

// restoredSince reports whether a batch is over, and a transfer has since put other data in place of one of its volumes.
// That is data of another id, which has no backup yet, or any data after a suspect backup: the next one shows whether it
// is back.
func (p *planner) restoredSince(batch []*cluster.Backup) bool {
	restored := func(b *cluster.Backup) bool {
		other := func(x cluster.TransferVolume) bool {
			sources := cluster.Backup{Volumes: b.Sources()}
			return x.ID != "" && sources.HasVolume(x.Name, "") && !sources.HasVolume(x.Name, x.ID)
		}
		return slices.ContainsFunc(store.Transfers.List(p.v), func(t *cluster.Transfer) bool {
			return (t.Source == cluster.FromBackup || t.Source == cluster.FromExisting || t.Backup != "") &&
				t.Phase == cluster.TransferDone && t.Since.After(b.Requested) && t.Since.Before(p.now) &&
				(b.Suspect != "" && touches(t, b) || slices.ContainsFunc(t.Volumes, other))
		})
	}
	return slices.ContainsFunc(batch, restored) && !slices.ContainsFunc(batch, func(b *cluster.Backup) bool { return !b.Over() })
}

// touches reports whether a transfer has one of the volumes from which a backup is made.
func touches(t *cluster.Transfer, b *cluster.Backup) bool {
	return slices.ContainsFunc(b.Sources(), func(x cluster.TransferVolume) bool { return t.Has(x.Name) })
}

// identify adds the ids of their volumes to the backups that lack them.
func (p *planner) identify() {
	owners := slot.NewOwners(p.v)
	for _, old := range p.all {
		if b := withIDs(p.v, owners, old); b != nil && p.v.Target(b.Target) != nil {
			p.todo.Add(store.Backups.Update(b))
		}
	}
}

func (p *planner) request(runs ...*cluster.Backup) {
	if len(runs) > 0 {
		p.todo.Add(Request(runs, p.now, p.newID)...)
	}
}

// Request gives runs their ids, and returns the writes that add them as one batch.
func Request(runs []*cluster.Backup, now time.Time, newID func() string) (changes []store.Change) {
	for _, b := range runs {
		b.ID, b.State, b.Requested = newID(), cluster.BackupPending, now.UTC()
		changes = append(changes, store.Backups.Create(b))
	}
	return changes
}

// maintain requests the backups of the swarm's state, and the checks and prunes of a target.
func (p *planner) maintain(target *cluster.BackupTarget) {
	last := func(kind cluster.BackupKind, repository string) []*cluster.Backup {
		return slot.LastBatch(p.past, func(b *cluster.Backup) bool {
			return b.Kind == kind && b.Target == target.Name && b.Repository == repository
		})
	}
	// The swarm's state lists the backups of services, so it is backed up again after each of them. Those of no schedule
	// are too many for that, and a restore finds them by their tags, unless the state lacks their service.
	state := last(cluster.BackupSwarm, cluster.SwarmRepository)
	// The first backup of the state is due at once. If the last one has no snapshot, due decides on the retry.
	outdated := len(state) == 0 || state[0].Snapshot != "" && slices.ContainsFunc(p.all, func(b *cluster.Backup) bool {
		isNews := b.OfService() && b.State == cluster.BackupDone && b.Target == target.Name && b.Ended.After(state[0].Started) && b.Ended.Before(p.now)
		if !isNews || b.OfSchedule() {
			return isNews
		}

		s := p.v.ServiceByName(b.Service)
		return b.Frequent && s != nil && s.CreatedAt.After(state[0].Started) && s.CreatedAt.Before(p.now)
	})
	accessChanged := len(state) > 0 && state[0].Snapshot != "" && state[0].Access != accessSum(p.v)
	if outdated || accessChanged || p.due(target.Schedule, target.CreatedAt, state) {
		p.request(&cluster.Backup{Kind: cluster.BackupSwarm, Target: target.Name, Repository: cluster.SwarmRepository})
	}
	for _, repository := range Repositories(p.all, target.Name) {
		pruned := last(cluster.BackupPrune, repository)
		if p.due(pruneEvery, target.CreatedAt, pruned) || p.hasPiledUp(target, repository, pruned) {
			p.request(&cluster.Backup{Kind: cluster.BackupPrune, Target: target.Name, Repository: repository})
		}
		if p.due(target.Check, target.CreatedAt, last(cluster.BackupCheck, repository)) {
			p.request(&cluster.Backup{Kind: cluster.BackupCheck, Target: target.Name, Repository: repository, Percent: checkPercent})
		}
	}
}

// maxUnpruned is the number of frequent backups after which a repository is pruned early. Each one adds a record to the state,
// and an index file that all later ones read.
const maxUnpruned = 72

// hasPiledUp reports whether a repository has got maxUnpruned frequent backups since its last prune, an hour or more ago.
func (p *planner) hasPiledUp(target *cluster.BackupTarget, repository string, pruned []*cluster.Backup) bool {
	since := target.CreatedAt
	if len(pruned) > 0 {
		since = pruned[0].Ended
	}
	if len(pruned) > 0 && !pruned[0].Over() || p.now.Sub(since) < time.Hour {
		return false
	}

	count := 0
	for _, b := range p.past {
		if b.Frequent && b.Stored() && b.Target == target.Name && b.Repository == repository && b.Ended.After(since) {
			count++
		}
	}

	return count >= maxUnpruned
}

// Repositories returns the repositories of a target that have snapshots or should have some, sorted.
func Repositories(all []*cluster.Backup, target string) []string {
	found := map[string]bool{}
	for _, b := range all {
		if b.Target == target && b.Snapshot+b.Missing != "" {
			found[b.Repository] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// PossibleRepositories returns the result of Repositories, plus the repository of the swarm's state and those of all
// services that back up to the target. The added ones may have snapshots that the store does not list.
func PossibleRepositories(v store.View, target *cluster.BackupTarget) []string {
	all := append(Repositories(store.Backups.List(v), target.Name), cluster.SwarmRepository)
	for _, s := range v.Services() {
		if slot.HasBackups(v, s) && TargetOf(v, s) == target {
			all = append(all, cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// host returns the key of the runs that take turns with b, and how many of them may run at a time. Dumps do not wait for
// the backups of volumes, since a command may never end.
func (p *planner) host(b *cluster.Backup) (key string, limit int) {
	switch b.Kind {
	case cluster.BackupCheck, cluster.BackupPrune:
		return "maintenance", 1
	case cluster.BackupDump:
		return "dumps on " + b.NodeID, maxDumps
	}
	return cmp.Or(b.NodeID, b.ID), 1
}

// start starts the runs that wait, the oldest first. A sealed stack has one run at a time, and goes to the end of the
// queue after each.
func (p *planner) start() {
	seals := p.v.Seals()
	isSealed := func(b *cluster.Backup) bool { return b.OfService() && seals[b.Labels[cluster.LabelStack]] != nil }
	running := map[string]int{} // by target and repository, by host, and by the repository of a sealed stack
	count := func(b *cluster.Backup) {
		host, _ := p.host(b)
		running[host]++
		running[b.Target+"/"+b.Repository]++
		if isSealed(b) {
			running["sealed "+b.Repository]++
		}
	}
	var waiting []*cluster.Backup
	lastEnd := map[string]time.Time{} // by the repository of a sealed stack
	for _, b := range p.all {
		if isSealed(b) && b.Over() && b.Ended.After(lastEnd[b.Repository]) && !b.Ended.After(p.now) {
			lastEnd[b.Repository] = b.Ended
		}
		if b.State == cluster.BackupRunning {
			count(b)
		} else if b.State == cluster.BackupPending {
			waiting = append(waiting, b)
		}
	}
	queued := func(b *cluster.Backup) time.Time {
		if end := lastEnd[b.Repository]; isSealed(b) && end.After(b.Requested) {
			return end
		}
		return b.Requested
	}
	slices.SortStableFunc(waiting, func(a, b *cluster.Backup) int {
		return cmp.Or(queued(a).Compare(queued(b)), a.Requested.Compare(b.Requested))
	})
	for _, old := range waiting {
		b := *old
		reason := p.locate(&b)
		free := running[b.Target+"/"+b.Repository] == 0 && (!isSealed(&b) || running["sealed "+b.Repository] == 0)
		switch host, limit := p.host(&b); {
		case reason == "" && free && running[host] < limit && !p.awaitsServices(&b) && !p.awaitsDeploy(&b):
			count(&b)
			b.State, b.Started, b.Err, b.Attempts = cluster.BackupRunning, p.now.UTC(), "", b.Attempts+1
			if b.Kind == cluster.BackupSwarm {
				b.Access = accessSum(p.v)
			}
		case reason != old.Err:
			b.Err = reason
		case reason != "" && b.BeforeDeploy && !p.within(old.UpdatedAt, deployPatience):
			b.State, b.Ended, b.Err = cluster.BackupFailed, p.now.UTC(), "it cannot start, since it "+reason
		default:
			continue
		}
		p.todo.Add(store.Backups.Update(&b))
	}
}

// locate finds the node and the volumes of a run again, since they may have moved. It returns what the run waits for.
func (p *planner) locate(b *cluster.Backup) (reason string) {
	if s, target := p.v.ServiceByName(b.Service), p.v.Target(b.Target); s != nil && target != nil && b.OfService() {
		for _, current := range OfService(p.v, s, target) {
			if current.Slot == b.Slot && current.Kind == b.Kind && current.Repository == b.Repository {
				b.NodeID, b.Volumes, b.Dumped, b.Uncovered = current.NodeID, current.Volumes, current.Dumped, current.Uncovered
				b.Spare = b.Spare && current.Spare
			}
		}
		// The anonymous volumes of a replica may be unknown until its task has a container.
		if slices.ContainsFunc(replicas(p.v, s), func(t *cluster.Task) bool {
			return slotOf(p.v, t) == b.Slot && t.ID != "" && t.Active() && t.Status.State < cluster.StateReady && t.Status.Err == ""
		}) && p.within(b.Requested, startPatience) {
			p.again = reconcile.Sooner(p.again, p.now.Add(time.Second)) // tasks do not wake this loop
			return statustext.WaitsFor + "its task"
		}
	}
	for _, n := range p.v.Nodes() {
		if n.Reboot.Begun() && n.Reboot.Err == "" { // it may be the node of the run, or the leader
			return statustext.WaitsFor + "the reboot of node " + n.Hostname()
		}
	}
	if n := p.v.Node(b.NodeID); n != nil {
		// Wait only while the node's state is unknown. On a node that is down, the run starts and fails.
		if b.Node = n.Hostname(); !n.Up() && !n.Down() {
			return statustext.WaitsFor + "node " + b.Node
		}
	}
	for _, t := range store.Transfers.List(p.v) {
		restoredBackup := store.Backups.Get(p.v, t.Backup)
		prunesSource := b.Kind == cluster.BackupPrune && restoredBackup != nil && restoredBackup.Repository == b.Repository
		if t.Busy() && prunesSource || p.awaitsTransfer(b, t) {
			return statustext.WaitsFor + "the move or restore of " + slot.Volumes(t.Names())
		}
	}
	return ""
}

// awaitsTransfer reports whether a backup of a service must wait until a transfer has brought its data and its task to
// their node. A dump can be made while the data is copied.
func (p *planner) awaitsTransfer(b *cluster.Backup, t *cluster.Transfer) bool {
	s := p.v.ServiceByName(b.Service)
	// Between two nodes, a replica may seem to have no volumes.
	if !touches(t, b) && (s == nil || len(b.Sources()) > 0 || !slices.Contains(t.Services, s.ID)) {
		return false
	}
	switch t.Phase {
	case cluster.TransferRequested, cluster.TransferCopying:
		return b.Kind == cluster.BackupVolumes
	case cluster.TransferStarting:
		return p.within(t.Since, startPatience)
	}
	return t.Busy()
}

// awaitsServices reports whether a backup of the state should follow backups of services that are under way. If it does
// not wait for one, it is repeated after it.
func (p *planner) awaitsServices(state *cluster.Backup) bool {
	return state.Kind == cluster.BackupSwarm && slices.ContainsFunc(p.all, func(b *cluster.Backup) bool {
		return b.OfService() && b.Target == state.Target && !b.Over() && b.Err == "" && !b.Requested.After(state.Requested) &&
			b.OfSchedule() && p.within(b.Requested, statePatience)
	})
}

// within reports whether less than d has passed since start. If so, it moves p.again up to the end of that time.
func (p *planner) within(start time.Time, d time.Duration) bool {
	end := reconcile.After(start, d, p.now)
	if end.After(p.now) {
		p.again = reconcile.Sooner(p.again, end)
	}
	return end.After(p.now)
}

// forget deletes old runs without a snapshot, old local restore points, and the runs of removed targets.
func (p *planner) forget() {
	type series struct {
		kind                              cluster.BackupKind
		target, repository, service, slot string
		beforeDeploy, frequent            bool
	}
	newer, points := map[series]int{}, map[series]int{}
	byAge := slices.SortedStableFunc(slices.Values(p.all), func(a, b *cluster.Backup) int { return b.Requested.Compare(a.Requested) })
	for _, b := range byAge {
		switch key := (series{b.Kind, b.Target, b.Repository, b.Service + b.Image, b.Slot, b.BeforeDeploy, b.Frequent}); {
		case b.Local() && b.State == cluster.BackupDone:
			if points[key]++; p.pointHasExpired(b, points[key]) {
				p.todo.Add(store.Backups.Delete(b))
			}
		case p.v.Target(b.Target) == nil && !b.Local() && b.Over():
			p.todo.Add(store.Backups.Delete(b))
		case b.Over() && b.Snapshot+b.Missing == "":
			// See keepRuns for the first two limits. The runs of a removed service stay for an hour.
			if newer[key]++; newer[key] > keepRuns || newer[key] > 1 && p.now.Sub(b.Ended) > keepFor ||
				b.OfService() && p.v.ServiceByName(b.Service) == nil && p.now.Sub(b.Ended) > time.Hour {
				p.todo.Add(store.Backups.Delete(b))
			}
		}
	}
}

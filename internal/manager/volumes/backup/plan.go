// Package backup makes the backups of services, of the swarm's state and of images that no registry has. It checks and
// prunes their repositories, and brings a lost swarm back from them. The leader runs it.
//
// Each run is a cluster.Backup. The plan requests those that are due, and starts them so that a repository has one at a
// time, and a node one backup of volumes. They then run beside it; see run.go.
package backup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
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

// Wanted reports whether a service has backups.
func Wanted(s *cluster.Service) bool { return slot.HasBackups(s) }

// Plan returns the writes and the time of the next check. services are those that are Wanted.
func Plan(now time.Time, v store.View, services []*cluster.Service, newID func() string) (reconcile.Todo, time.Time) {
	if v.Recovery() != nil {
		return nil, time.Time{}
	}
	p := &planner{now: now, v: v, all: store.Backups.List(v), newID: newID}
	p.past = slices.DeleteFunc(slices.Clone(p.all), func(b *cluster.Backup) bool {
		return b.Swarm != "" || b.Over() && b.Requested.Sub(now) > reconcile.ClockSkew
	})
	for _, s := range services {
		ofService := func(b *cluster.Backup) bool { return b.OfService() && b.Service == s.Spec.Name }
		batch := slot.LastBatch(p.past, func(b *cluster.Backup) bool { return ofService(b) && !b.BeforeDeploy })
		target := TargetOf(v, s)
		if target == nil || target.ReadOnly || store.AwaitsDump(v, s) != nil {
			continue
		}
		if p.due(s.Options().Backup, s.CreatedAt, batch) || p.restoredSince(slot.LastBatch(p.past, ofService)) {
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

// TargetOf returns the target of a service, or nil.
func TargetOf(v store.View, s *cluster.Service) *cluster.BackupTarget {
	return v.Target(s.Options().BackupTarget)
}

// OfService returns the runs that back up a service: a dump for each replica if it has a dump command, and a copy of each
// set of volumes on a node that no dump stands for. A replica without a node also gets a run, which fails at its start and
// so reports the reason.
func OfService(v store.View, s *cluster.Service, target *cluster.BackupTarget) (runs []*cluster.Backup) {
	for _, t := range replicas(v, s) {
		mounts := slot.Coverage(v, t)
		b := cluster.Backup{
			Kind: cluster.BackupVolumes, Target: target.Name, Repository: cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels),
			Service: s.Spec.Name, Labels: cluster.OwnerLabels(s.Spec.Labels), Slot: slotOf(v, t), Uncovered: uncovered(mounts),
			NodeID: slot.DataNode(v, t), Volumes: volumesOf(v, s, t),
		}
		if s.Options().BackupCommand != nil {
			dump := b
			dump.Kind, dump.NodeID, dump.Volumes, dump.Dumped = cluster.BackupDump, t.NodeID, nil, dumpedOf(v, s, t)
			dump.Spare = len(mounts) > 0 && !slices.ContainsFunc(mounts, func(d slot.DataMount) bool { return d.Cover != slot.ByCopy })
			b.Volumes = slices.DeleteFunc(b.Volumes, func(x cluster.TransferVolume) bool {
				return !slices.ContainsFunc(mounts, func(d slot.DataMount) bool { return d.Use.Name == x.Name && d.Cover == slot.ByCopy })
			})
			if runs = append(runs, &dump); len(b.Volumes) == 0 {
				continue
			}
		}
		if len(b.Volumes)+len(b.Uncovered) == 0 && slot.HasCopies(s) && len(cluster.NamedVolumes(s.Spec)) == 0 {
			continue // it has written nothing yet
		}
		same := func(x *cluster.Backup) bool {
			return x.Kind == b.Kind && x.NodeID == b.NodeID &&
				slices.EqualFunc(x.Volumes, b.Volumes, func(a, b cluster.TransferVolume) bool { return a.Name == b.Name })
		}
		if !slices.ContainsFunc(runs, same) {
			runs = append(runs, &b)
		}
	}
	return runs
}

// replicas returns the current task of each replica. For a service without tasks it returns placeholders for slot 1, and
// for the other slots that have kept volumes.
func replicas(v store.View, s *cluster.Service) (tasks []*cluster.Task) {
	for _, pl := range slot.Places(v.TasksOf(s.ID)) {
		t := pl.Tasks[len(pl.Tasks)-1]
		if i := slices.IndexFunc(pl.Wanted(), (*cluster.Task).MayBeAlive); i >= 0 {
			t = pl.Wanted()[i]
		}
		if t.Desired != cluster.StateRemove {
			tasks = append(tasks, t)
		}
	}
	if len(tasks) > 0 {
		return tasks
	}
	slots := map[int]bool{1: true}
	for _, o := range store.LocalVolumes.List(v) {
		if o.Kept && o.Service == s.Spec.Name {
			slots[max(1, slot.SlotWith(v, s, o.Name))] = true
		}
	}
	for _, n := range slices.Sorted(maps.Keys(slots)) {
		tasks = append(tasks, &cluster.Task{ServiceID: s.ID, SpecVersion: s.SpecVersion, Slot: n})
	}
	return tasks
}

// slotOf returns the name of a task's replica: its slot number, or the name of its node for a global service.
func slotOf(v store.View, t *cluster.Task) string {
	if t.Slot == 0 {
		return slot.NodeName(v, nil, t.NodeID)
	}
	return strconv.Itoa(t.Slot)
}

// volumesOf returns the service's own volumes on the node with the data of a replica.
func volumesOf(v store.View, s *cluster.Service, t *cluster.Task) (volumes []cluster.TransferVolume) {
	nodeID := slot.DataNode(v, t)
	for _, u := range slot.Uses(v, t) {
		if !slot.Copyable(s, t, u, nodeID) {
			continue
		}
		x := cluster.TransferVolume{Name: u.Name}
		if c := u.Volume.CopyOn(nodeID); c != nil { // or the node has yet to report the volume
			if x.ID, x.Labels = u.Volume.IDOn(nodeID), c.Labels; u.Volume.Replica != nil {
				x.Target = u.Target
			}
		}
		volumes = append(volumes, x)
	}
	slices.SortFunc(volumes, func(a, b cluster.TransferVolume) int { return cmp.Compare(a.Name, b.Name) })
	return volumes
}

// dumpedOf returns the name and id of the volume that the dump of a replica stands for, or nil.
func dumpedOf(v store.View, s *cluster.Service, t *cluster.Task) []cluster.TransferVolume {
	name := slot.DumpedVolume(slot.Coverage(v, t))
	for _, x := range volumesOf(v, s, t) {
		if x.Labels = nil; x.Name == name {
			return []cluster.TransferVolume{x}
		}
	}
	return nil
}

// maxUncovered is how many mounts a backup names as not covered.
const maxUncovered = 10

// uncovered describes the mounts that are in no backup.
func uncovered(mounts []slot.DataMount) (found []string) {
	for _, d := range mounts {
		if d.Cover == slot.NotCovered {
			found = append(found, d.Description)
		}
	}
	if len(found) > maxUncovered {
		found = append(found[:maxUncovered], fmt.Sprintf("%d more", len(found)-maxUncovered))
	}
	return found
}

// maintain requests the backups of the swarm's state, and the checks and prunes of a target.
func (p *planner) maintain(target *cluster.BackupTarget) {
	last := func(kind cluster.BackupKind, repository string) []*cluster.Backup {
		return slot.LastBatch(p.past, func(b *cluster.Backup) bool {
			return b.Kind == kind && b.Target == target.Name && b.Repository == repository
		})
	}
	// The swarm's state lists the backups of services, so it is backed up again after each of them. Those before
	// deploys are too frequent for that, and a restore finds them by their tags.
	state := last(cluster.BackupSwarm, cluster.SwarmRepository)
	// The first backup of the state is due at once. If the last one has no snapshot, due decides on the retry.
	outdated := len(state) == 0 || state[0].Snapshot != "" && slices.ContainsFunc(p.all, func(b *cluster.Backup) bool {
		return b.OfService() && !b.BeforeDeploy && b.State == cluster.BackupDone && b.Target == target.Name &&
			b.Ended.After(state[0].Started) && b.Ended.Before(p.now)
	})
	if outdated || p.due(target.Schedule, target.CreatedAt, state) {
		p.request(&cluster.Backup{Kind: cluster.BackupSwarm, Target: target.Name, Repository: cluster.SwarmRepository})
	}
	for _, repository := range Repositories(p.all, target.Name) {
		if p.due(pruneEvery, target.CreatedAt, last(cluster.BackupPrune, repository)) {
			p.request(&cluster.Backup{Kind: cluster.BackupPrune, Target: target.Name, Repository: repository})
		}
		if p.due(target.Check, target.CreatedAt, last(cluster.BackupCheck, repository)) {
			p.request(&cluster.Backup{Kind: cluster.BackupCheck, Target: target.Name, Repository: repository, Percent: checkPercent})
		}
	}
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
		if Wanted(s) && TargetOf(v, s) == target {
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
			!b.BeforeDeploy && p.within(b.Requested, statePatience)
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

// forget deletes old runs without a snapshot, and those of removed targets.
func (p *planner) forget() {
	type series struct {
		kind                              cluster.BackupKind
		target, repository, service, slot string
		beforeDeploy                      bool
	}
	newer := map[series]int{}
	byAge := slices.SortedStableFunc(slices.Values(p.all), func(a, b *cluster.Backup) int { return b.Requested.Compare(a.Requested) })
	for _, b := range byAge {
		switch key := (series{b.Kind, b.Target, b.Repository, b.Service + b.Image, b.Slot, b.BeforeDeploy}); {
		case p.v.Target(b.Target) == nil && b.Over():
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

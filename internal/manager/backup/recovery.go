package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/reconcile"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// PlanRecovery returns what can be brought back of a state.
func PlanRecovery(v store.View) (plan cluster.RecoveryPlan) {
	if r := v.Recovery(); r != nil {
		plan.Recovery = *r
	} else {
		for _, n := range v.Nodes() {
			plan.Nodes = append(plan.Nodes, cluster.FormerNode{Hostname: n.Hostname(), Manager: n.Manager != nil, Labels: n.Spec.Labels})
		}
		slices.SortFunc(plan.Nodes, func(a, b cluster.FormerNode) int { return cmp.Compare(a.Hostname, b.Hostname) })
	}
	plan.Services, plan.Secrets, plan.Configs = len(v.Services()), len(store.Secrets.List(v)), len(store.Configs.List(v))
	stacks, lost := map[string]bool{}, map[string]bool{}
	for _, b := range newest(v) {
		plan.Backups = append(plan.Backups, *b)
	}
	for _, s := range v.Services() {
		if stack := s.Spec.Labels[cluster.LabelStack]; stack != "" {
			stacks[stack] = true
		}
		for _, t := range replicas(v, s) {
			for _, u := range slot.Uses(v, t) {
				if v.LastBackup(u.Name) == nil {
					lost[u.Name] = true
				}
			}
		}
	}
	for _, b := range images(v) {
		plan.Images = append(plan.Images, b.Image)
	}
	for _, b := range store.Backups.List(v) {
		if b.Kind == cluster.BackupImage && b.State == cluster.BackupFailed && !slices.Contains(plan.Images, b.Image) {
			lost["image "+b.Image] = true
		}
	}
	plan.Stacks, plan.Lost = slices.Sorted(maps.Keys(stacks)), slices.Sorted(maps.Keys(lost))
	return plan
}

// newest returns the backups from which services get their data back: the last one of each volume, for each node if
// replicas have one name for different volumes, and the last dump of each replica.
func newest(v store.View) (all []*cluster.Backup) {
	coverage := map[[2]string]bool{}
	byAge := slices.SortedStableFunc(slices.Values(store.Backups.List(v)), func(a, b *cluster.Backup) int { return b.Started.Compare(a.Started) })
	for _, b := range byAge {
		s := v.ServiceByName(b.Service)
		if b.Snapshot == "" || s == nil || !b.OfService() || cluster.RepositoryOf(b.Service, s.Spec.Labels) != b.Repository {
			continue
		}
		// A backup is skipped if a newer one covers its replica or one of its volumes. "/" keeps the key of the replica
		// apart from the names of volumes.
		keys := [][2]string{{"/" + b.Service, b.Slot}}
		for _, volume := range b.Volumes {
			if o := v.LocalVolume(volume.Name); o != nil && o.Home != "" {
				keys = append(keys, [2]string{volume.Name})
			} else if b.Node != "" {
				keys = append(keys, [2]string{volume.Name, b.Node})
			}
		}
		if !slices.ContainsFunc(keys, func(key [2]string) bool { return coverage[key] }) {
			all = append(all, b)
			for _, key := range keys {
				coverage[key] = true
			}
		}
	}
	slices.SortStableFunc(all, func(a, b *cluster.Backup) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Slot, b.Slot))
	})
	return all
}

// images returns the newest backup of each image that a service has.
func images(v store.View) (all []*cluster.Backup) {
	for _, s := range v.Services() {
		for _, target := range store.BackupTargets.List(v) {
			b := lastImage(v, target.Name, imageOf(s))
			if b != nil && !slices.ContainsFunc(all, func(x *cluster.Backup) bool { return x.Image == b.Image }) &&
				(v.Recovery() == nil || v.Recovery().Target == target.Name) {
				all = append(all, b)
			}
		}
	}
	return all
}

// recover gives the new nodes their labels and images, and then lets the swarm go on, with a restore for each volume.
// After a failure it records the error and clears Recovery.Started, so that the user must start the recovery again.
func (l *Loop) recover(ctx context.Context) {
	if r := l.Store.View().Recovery(); r == nil || !r.Started {
		return
	}
	err := l.prepareNodes(ctx)
	writeErr := l.edit(ctx, func(v store.View) []store.Change {
		if v.Recovery() == nil {
			return nil
		}
		c := *v.Cluster()
		if c.Recovery = nil; err == nil {
			return append(Restores(v, time.Now(), l.NewID), store.PutCluster(&c))
		}
		r := *v.Recovery()
		r.Started, r.Err, c.Recovery = false, datacall.Clip(err.Error()), &r
		return []store.Change{store.PutCluster(&c)}
	})
	if writeErr != nil {
		reconcile.Sleep(ctx, time.Minute)
	}
}

func (l *Loop) prepareNodes(ctx context.Context) error {
	if err := l.edit(ctx, relabel); err != nil {
		return err
	}
	v := l.Store.View()
	target := v.Target(v.Recovery().Target)
	if target == nil {
		return fmt.Errorf("the target %s has been removed: add it again", v.Recovery().Target)
	}
	for _, path := range PossibleRepositories(v, target) { // there may be backups that are newer than the state
		if _, err := l.sync(ctx, l.Restic.Open(target.Repository(path)), target); err != nil {
			l.Log.Warn("cannot list the backups of a repository", "repository", path, "err", err) // its restores will report the error
		}
	}
	repo := l.Restic.Open(target.Repository(cluster.SwarmRepository))
	for _, b := range images(l.Store.View()) {
		for _, n := range v.Nodes() {
			if n.Down() {
				continue
			}
			if err := l.loadImage(ctx, repo, b, n); err != nil {
				return fmt.Errorf("image %s: %w. Load it there yourself, or remove its service", b.Image, err)
			}
		}
	}
	return nil
}

// relabel returns the writes that give each node the labels of the former one with its host name.
func relabel(v store.View) (changes []store.Change) {
	for _, old := range v.Nodes() {
		for _, former := range v.Recovery().Nodes {
			if former.Hostname != old.Hostname() || len(former.Labels) == 0 {
				continue
			}
			n, spec := *old, *old.Spec
			spec.Labels = maps.Clone(former.Labels)
			maps.Copy(spec.Labels, old.Spec.Labels)
			n.Spec = &spec
			changes = append(changes, store.Nodes.Update(&n))
			break
		}
	}
	return changes
}

// Restores returns the writes that restore the newest backups, and keep tasks from starting without them. A volume whose
// host has survived and joined again stays as it is. A service with a dump starts empty.
func Restores(v store.View, now time.Time, newID func() string) (changes []store.Change) {
	volumes := map[string]*cluster.LocalVolume{}
	for _, b := range newest(v) {
		s := v.ServiceByName(b.Service)
		t := &cluster.Transfer{ID: newID(), Source: cluster.FromBackup, Backup: b.ID, Prefer: b.Node, Services: []string{s.ID}}
		for _, volume := range b.Volumes {
			// Restore the volume unless its home is a node of the swarm and has a copy.
			if o := v.EditVolume(volume.Name); o.CopyOn(o.Home) == nil || v.Node(o.Home) == nil {
				if c := o.CopyOn(o.Home); c != nil {
					t.Prefer = c.Hostname
				}
				o.Awaited, volumes[o.Name] = true, o
				volume.Original = volume.Name
				t.Volumes = append(t.Volumes, volume)
			}
		}
		if len(t.Volumes) > 0 {
			changes = append(changes, store.Transfers.Create(t.In(cluster.TransferRequested, now)))
		}
		if b.Kind != cluster.BackupDump {
			continue
		}
		for _, task := range replicas(v, s) {
			for _, u := range slot.Uses(v, task) {
				if u.Volume != nil && volumes[u.Name] == nil && v.Node(u.Volume.Home) == nil {
					volumes[u.Name] = v.EditVolume(u.Name)
					volumes[u.Name].Home = ""
				}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(volumes)) {
		changes = append(changes, store.PutVolume(volumes[name]))
	}
	return changes
}

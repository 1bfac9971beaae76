package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// PlanRecovery describes the recovery of a swarm that has one.
func PlanRecovery(v store.View) (plan skepapi.RecoveryPlan) {
	plan = DescribeState(v)
	plan.Recovery, plan.Drill = *v.Recovery(), v.Cluster().Drill
	for _, restore := range plan.Restores {
		b := store.Backups.Get(v, restore.Backup)
		if b == nil {
			continue
		}
		shown := *b
		if b.Kind == cluster.BackupVolumes {
			shown.Volumes = restore.Volumes
		} else if restore.Load {
			shown.Load = &cluster.DumpLoad{State: cluster.BackupPending}
		}
		if maker := v.ServiceByName(b.Service); len(restore.Services) > 0 && (maker == nil || !slices.Contains(restore.Services, maker.ID)) {
			if s := v.Service(restore.Services[0]); s != nil { // it was renamed
				shown.Service = s.Spec.Name
			}
		}
		plan.Backups = append(plan.Backups, shown)
	}
	for _, s := range v.Services() {
		if obstacle := slot.DrillObstacle(v, replicas(v, s)[0]); plan.Drill && obstacle != "" {
			plan.Warnings = append(slices.Clip(plan.Warnings), "service "+s.Spec.Name+" waits: "+obstacle)
		}
		if warning := constraintWarning(s, plan.Nodes, plan.Drill); warning != "" {
			plan.Warnings = append(slices.Clip(plan.Warnings), warning)
		}
	}
	for _, b := range images(v) {
		plan.Images = append(plan.Images, b.Image)
	}
	return plan
}

// DescribeState returns a plan with the objects of a restored state, and the targets that it takes over.
func DescribeState(v store.View) (plan skepapi.RecoveryPlan) {
	plan.Services, plan.Secrets, plan.Configs = len(v.Services()), len(store.Secrets.List(v)), len(store.Configs.List(v))
	stacks := map[string]bool{}
	for _, s := range v.Services() {
		if stack := s.Spec.Labels[cluster.LabelStack]; stack != "" {
			stacks[stack] = true
		}
	}
	plan.Stacks = slices.Sorted(maps.Keys(stacks))
	for _, t := range store.BackupTargets.List(v) {
		if !t.ReadOnly {
			plan.TakesOver = append(plan.TakesOver, t.Name)
		}
	}
	return plan
}

// LostImages returns the images of services that had a backup or a failed one in the state before, and have none in v.
func LostImages(before, v store.View) (lost []string) {
	for _, b := range store.Backups.List(before) {
		stored := func(x *cluster.Backup) bool { return x.Image == b.Image }
		if b.Kind == cluster.BackupImage && imageInUse(v, b.Image) && !slices.ContainsFunc(images(v), stored) {
			lost = append(lost, "image "+b.Image)
		}
	}
	slices.Sort(lost)
	return slices.Compact(lost)
}

// images returns the newest backup of each image that a service has.
func images(v store.View) (all []*cluster.Backup) {
	var used []string
	for _, s := range v.Services() {
		used = append(used, imagesOf(s)...)
	}
	for _, image := range used {
		for _, target := range store.BackupTargets.List(v) {
			b := lastImage(v, target.Name, image)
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
		if err == nil {
			return Restores(v, time.Now(), l.NewID)
		}
		c, r := *v.Cluster(), *v.Recovery()
		r.Started, r.Err, c.Recovery = false, datacall.Clip(err.Error()), &r
		return []store.Change{store.PutCluster(&c)}
	})
	if writeErr != nil {
		reconcile.Sleep(ctx, time.Minute)
	}
}

func (l *Loop) prepareNodes(ctx context.Context) error {
	if err := l.edit(ctx, func(v store.View) []store.Change { return append(relabel(v), moveRegistry(v)...) }); err != nil {
		return err
	}
	v := l.Store.View()
	target := v.Target(v.Recovery().Target)
	if target == nil {
		return fmt.Errorf("the target %s has been removed: add it again", v.Recovery().Target)
	}
	if !target.ReadOnly { // from now on, the former swarm must not prune what is being restored
		if err := l.owner().Check(ctx, target.Name); err != nil {
			l.Log.Warn("cannot take the target over; each backup tries again", "target", target.Name, "err", err) // it may be full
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
			delete(spec.Labels, labels.PublicAddress) // it belongs to the former host
			maps.Copy(spec.Labels, old.Spec.Labels)
			n.Spec = &spec
			changes = append(changes, store.Nodes.Update(&n))
			break
		}
	}
	return changes
}

// moveRegistry returns the write that ties the swarm's registry to the node with the name of its former one, or else to
// a manager. Its constraint names a node by its id.
func moveRegistry(v store.View) []store.Change {
	old := v.ServiceByName(cluster.RegistryService)
	if old == nil {
		return nil
	}
	for _, former := range v.Recovery().Nodes {
		at := slices.Index(cluster.ConstraintsOf(old.Spec), "node.id=="+former.ID)
		to := slices.IndexFunc(v.Nodes(), func(n *cluster.Node) bool { return n.Hostname() == former.Hostname && !n.Down() })
		if to < 0 {
			to = slices.IndexFunc(v.Nodes(), func(n *cluster.Node) bool { return n.Manager != nil && !n.Down() })
		}
		if at < 0 || to < 0 {
			continue
		}
		s, spec, placement := *old, *old.Spec, *old.Spec.TaskTemplate.Placement
		placement.Constraints = slices.Clone(placement.Constraints)
		placement.Constraints[at] = "node.id==" + v.Nodes()[to].ID
		spec.TaskTemplate.Placement, s.Spec = &placement, &spec
		return []store.Change{store.Services.Update(&s)}
	}
	return nil
}

// Restores returns the writes that end a recovery: they restore its backups, and keep tasks from starting without them.
// A service with a dump gets empty volumes to load it into. A volume whose host has survived and joined again stays as it
// is, unless the user has gone back in time.
func Restores(v store.View, now time.Time, newID func() string) (changes []store.Change) {
	r, c := *v.Recovery(), *v.Cluster()
	c.Recovery, c.UnloadedDumps, c.DumpLoads = nil, map[string][]string{}, map[string]cluster.DumpLoad{}
	for id, dumps := range v.Cluster().UnloadedDumps { // of an earlier recovery
		if v.Service(id) != nil && !slices.ContainsFunc(r.Restores, func(x cluster.PlannedRestore) bool { return slices.Contains(x.Services, id) }) {
			c.UnloadedDumps[id] = dumps
		}
	}
	awaited, empty := map[string]bool{}, map[string]bool{}
	for _, restore := range r.Restores {
		b := store.Backups.Get(v, restore.Backup) // nil if its target was removed; the transfer then fails with that reason
		isDump, survivors := b != nil && b.Kind == cluster.BackupDump, 0
		t := &cluster.Transfer{ID: newID(), Source: cluster.FromBackup, Backup: restore.Backup}
		t.Services = slices.DeleteFunc(slices.Clone(restore.Services), func(id string) bool { return v.Service(id) == nil })
		for _, volume := range restore.Volumes {
			o := v.EditVolume(volume.Name)
			survived := o.CopyOn(o.Home) != nil && v.Node(o.Home) != nil && !o.Missing()
			switch {
			case survived && r.Until.IsZero():
				survivors++
				continue
			case isDump:
				lost := !slices.ContainsFunc(o.Copies, func(c cluster.VolumeCopy) bool { return v.Node(c.NodeID) != nil })
				empty[o.Name] = o.Version > 0 && lost
				restore.Load, restore.ByHand = restore.Load && lost, restore.ByHand && lost
				continue
			case survived:
				t.From = o.Home
			}
			awaited[o.Name], t.Volumes = true, append(t.Volumes, volume)
			t.Prefer = cmp.Or(t.Prefer, hostOf(v, cmp.Or(b, &cluster.Backup{}), volume))
		}
		if len(t.Volumes) > 0 {
			changes = append(changes, store.Transfers.Create(t.In(cluster.TransferRequested, now)))
		}
		if isDump && len(t.Services) > 0 && (survivors == 0 || survivors < len(restore.Volumes)) {
			c.UnloadedDumps[t.Services[0]] = append(c.UnloadedDumps[t.Services[0]], b.ID)
			if restore.Load && survivors == 0 {
				c.DumpLoads[b.ID] = cluster.DumpLoad{State: cluster.BackupPending}
			}
			if restore.ByHand && survivors == 0 {
				c.DumpLoads[b.ID] = cluster.DumpLoad{ByHand: true}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(awaited)) {
		o := v.EditVolume(name)
		o.Awaited = true
		changes = append(changes, store.PutVolume(o))
	}
	for _, name := range slices.Sorted(maps.Keys(empty)) {
		if empty[name] {
			changes = append(changes, store.LocalVolumes.Delete(v.LocalVolume(name)))
		}
	}
	return append(changes, store.PutCluster(&c))
}

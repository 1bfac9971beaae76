package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// maxUnlisted is how many snapshots that the store lacks are taken from one repository, the newest first.
const maxUnlisted = 5000

// frequentTag marks the snapshots of frequent backups.
const frequentTag = "frequent=true"

// tags returns the tags of the snapshot of a run. With them, it can be listed again without the store.
func tags(v store.View, b *cluster.Backup) []string {
	all := []string{"swarm=" + v.Cluster().ID, "kind=" + string(b.Kind)}
	if token := v.Cluster().BackupToken; token != "" {
		all = append(all, "writer="+token)
	}
	if b.OfService() {
		all = append(all, "service="+b.Service, "slot="+strings.ReplaceAll(b.Slot, ",", "_"))
	}
	for _, volume := range b.Volumes {
		if all = append(all, "volume="+volume.Name); volume.Target != "" { // a tag cannot have a comma
			all = append(all, "volume-path="+volume.Name+":"+url.PathEscape(volume.Target))
		}
	}
	for _, volume := range b.Sources() {
		if volume.ID != "" {
			all = append(all, "volume-id="+volume.Name+":"+volume.ID)
		}
	}
	if b.BeforeDeploy {
		all = append(all, deployTag)
	}
	if b.Frequent {
		all = append(all, frequentTag)
	}
	if b.Purged != "" {
		all = append(all, "purged="+b.Purged)
	}
	if b.Image != "" {
		all = append(all, "image="+b.Image)
	}
	return all
}

// List returns the backups for the snapshots of a repository, the oldest first. It writes nothing. Those that the store
// lacks have the Version 0, and an id that is the same in every call.
func List(v store.View, target, repository string, snapshots []restic.Snapshot) (all []*cluster.Backup) {
	listed := map[string]*cluster.Backup{}
	for _, b := range store.Backups.List(v) {
		if b.Target == target && b.Repository == repository {
			listed[cmp.Or(b.Snapshot, b.Missing)] = b
		}
	}
	owners, unlisted := slot.NewOwners(v), 0
	claims := claimsOf(v, owners, repository)
	for _, s := range slices.Backward(snapshots) {
		b := backupOf(v, &s, repository)
		switch old := listed[s.ID]; {
		case old != nil && old.Missing == "" && old.Swarm == b.Swarm:
			all = append(all, old)
		case old != nil: // it has returned, or its record lacks the swarm
			c := *old
			c.State, c.Snapshot, c.Missing, c.Err, c.Swarm = cluster.BackupDone, s.ID, "", "", b.Swarm
			all = append(all, &c)
		case unlisted < maxUnlisted && claims.admit(b):
			sum := sha256.Sum256([]byte(target + "/" + s.ID))
			b.ID, b.Target = hex.EncodeToString(sum[:])[:25], target
			all, unlisted = append(all, cmp.Or(withIDs(v, owners, b), b)), unlisted+1
		}
	}
	slices.Reverse(all)
	// A snapshot is judged only if the store has a backup to compare it with. Otherwise retention has thinned out the
	// series, and a slow decline would look like a loss.
	history := slices.Clone(store.Backups.List(v))
	for _, b := range all {
		if b.Version == 0 && b.Stored() && b.OfService() && precedent(store.Backups.List(v), b) != nil {
			judge(v, b, history)
			history = append(history, b)
		}
	}
	return all
}

// backupOf returns what the tags of a snapshot say.
func backupOf(v store.View, s *restic.Snapshot, repository string) *cluster.Backup {
	tag := func(key string) string { return strings.Join(s.Tag(key), ",") }
	b := &cluster.Backup{
		Kind: cluster.BackupKind(tag("kind")), Repository: repository, State: cluster.BackupDone, Snapshot: s.ID, Size: s.Summary.Size,
		Added: s.Summary.Added, Requested: s.Time.UTC(), Started: s.Time.UTC(), Ended: s.Time.UTC(), Service: tag("service"), Slot: tag("slot"),
		Image: tag("image"),
	}
	b.BeforeDeploy = b.OfService() && slices.Contains(s.Tags, deployTag)
	b.Frequent = b.OfService() && slices.Contains(s.Tags, frequentTag)
	if b.Kind == cluster.BackupSwarm {
		b.Purged = fmt.Sprintf("%.64s", tag("purged"))
	}
	if tag("swarm") != v.Cluster().ID || !v.Cluster().Wrote(tag("writer"), s.Time) {
		b.Swarm = cmp.Or(tag("swarm"), "unknown")
	}
	for _, name := range s.Tag("volume") {
		volume := cluster.TransferVolume{Name: name}
		for _, pair := range s.Tag("volume-path") {
			if escaped, found := strings.CutPrefix(pair, name+":"); found && len(escaped) <= 4096 {
				volume.Target, _ = url.PathUnescape(escaped)
			}
		}
		b.Volumes = append(b.Volumes, volume)
	}
	for _, pair := range s.Tag("volume-id") {
		name, id, _ := strings.Cut(pair, ":")
		if b.Kind == cluster.BackupDump {
			b.Dumped = append(b.Dumped, cluster.TransferVolume{Name: name, ID: id})
		} else if i := slices.IndexFunc(b.Volumes, func(x cluster.TransferVolume) bool { return x.Name == name }); i >= 0 {
			b.Volumes[i].ID = id
		}
	}
	return b
}

// claims says which names and ids of volumes the snapshots of a repository may have. Every node of a stack can write any
// tags, and its snapshots must not pass for the backups of another stack.
type claims struct {
	v          store.View
	repository string
	stack      string          // empty for a repository of one service
	allowed    map[string]bool // lacks what the swarm does not know
}

func claimsOf(v store.View, owners *slot.Owners, repository string) claims {
	c := claims{v: v, repository: repository, allowed: map[string]bool{}}
	if stack, found := strings.CutPrefix(repository, "stacks/"); found {
		c.stack = stack
	}
	add := func(own bool, keys ...string) {
		for _, key := range keys {
			c.allowed[key] = c.allowed[key] || own
		}
	}
	for _, o := range store.LocalVolumes.List(v) {
		add(false, o.Name, o.ID)
		for _, x := range o.Copies {
			add(c.stack != "" && x.Labels[cluster.LabelStack] == c.stack, o.Name, o.IDOn(x.NodeID))
		}
	}
	for _, s := range v.Services() {
		for _, m := range cluster.NamedVolumes(s.Spec) { // also those that it does not own
			add(false, m.Source)
		}
		for _, x := range owners.Volumes(s) {
			add(cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels) == repository, x.Name, x.ID)
		}
	}
	for _, b := range store.Backups.List(v) {
		for _, x := range b.Sources() {
			add(b.Repository == repository, x.Name, x.ID)
		}
	}
	delete(c.allowed, "")
	return c
}

// admit reports whether a snapshot fits the repository. If so, it sets the labels by which clients own the backup.
func (c claims) admit(b *cluster.Backup) bool {
	switch {
	case b.Started.After(time.Now()) || max(len(b.Slot), len(b.Service), len(b.Swarm)) > 255 || len(b.Sources()) > 100 || b.Image != "":
		return false
	case c.repository == cluster.SwarmRepository:
		return b.Kind == cluster.BackupSwarm && b.Swarm == ""
	case !b.OfService() || (b.Kind == cluster.BackupVolumes) != (len(b.Volumes) > 0):
		return false
	}
	b.Labels = map[string]string{}
	if s := c.v.ServiceByName(b.Service); s != nil {
		b.Labels = cluster.OwnerLabels(s.Spec.Labels)
	} else if cluster.StackOf(b.Service, c.stack) != "" && cluster.ValidVolumeName(b.Service) { // the same characters are valid
		b.Labels[cluster.LabelStack] = c.stack
	}
	if cluster.RepositoryOf(b.Service, b.Labels) != c.repository {
		return false
	}
	refused := func(key string) bool { allowed, known := c.allowed[key]; return known && !allowed }
	for i, x := range b.Sources() {
		if !cluster.ValidVolumeName(x.Name) || len(x.ID) > 255 || refused(x.Name) || refused(x.ID) {
			return false
		}
		if stack := b.Labels[cluster.LabelStack]; cluster.StackOf(x.Name, stack) != "" {
			b.Sources()[i].Labels = map[string]string{cluster.LabelStack: stack}
		}
	}
	return true
}

// withIDs returns a copy of a backup in which volumes without an id have that of the volume with their name, or nil if
// there is nothing to add. Snapshots from skep 1.1 have no ids. A volume that is younger than the backup is another one.
func withIDs(v store.View, owners *slot.Owners, old *cluster.Backup) *cluster.Backup {
	if !old.Stored() {
		return nil
	}
	sources, changed := slices.Clone(old.Sources()), false
	if s := v.ServiceByName(old.Service); old.Kind == cluster.BackupDump && !old.Spare && len(sources) == 0 && s != nil && owners.Of(old) == s {
		for _, t := range replicas(v, s) {
			if slotOf(v, t) == old.Slot {
				sources = dumpedOf(v, s, t)
			}
		}
		for i := range sources {
			sources[i].ID = ""
		}
	}
	for i, x := range sources {
		o := v.LocalVolume(x.Name)
		if x.ID != "" || o == nil || o.CreatedAt.After(old.Ended) {
			continue
		}
		// A backup that was listed from its tags has no node, but the slot of a global service is a host name.
		nodeID := slot.Home(v, o)
		if at := slices.IndexFunc(o.Copies, func(c cluster.VolumeCopy) bool { return c.NodeID == old.NodeID || c.Hostname == old.Slot }); at >= 0 {
			nodeID = o.Copies[at].NodeID
		}
		if sources[i].ID = o.IDOn(nodeID); sources[i].ID != "" {
			changed = true
		}
	}
	if !changed {
		return nil
	}
	b := *old
	if b.Kind == cluster.BackupDump {
		b.Dumped = sources
	} else {
		b.Volumes = sources
	}
	return &b
}

// Sync returns the writes that make the store list what List has found in a repository. missing is the number of
// backups whose snapshots have disappeared although retention keeps them, now or earlier.
func Sync(now time.Time, v store.View, target *cluster.BackupTarget, repository string, found []*cluster.Backup) (todo reconcile.Todo, missing int) {
	present := map[string]bool{}
	for _, b := range found {
		if present[b.ID] = true; b.Version == 0 {
			todo.Add(store.Backups.Create(b))
		} else if b != store.Backups.Get(v, b.ID) {
			todo.Add(store.Backups.Update(b))
		}
	}
	absent := slices.DeleteFunc(slices.Clone(store.Backups.List(v)), func(b *cluster.Backup) bool {
		return b.Target != target.Name || b.Repository != repository || b.Snapshot+b.Missing == "" || present[b.ID]
	})
	// A prune has deleted what retention does not keep, perhaps one of a former leader or swarm.
	expired := map[string]bool{}
	for _, b := range Expired(now, v, target, slices.Concat(found, absent)) {
		expired[b.ID] = true
	}
	for _, old := range absent {
		// In a read-only target and during a recovery, the list is that of another swarm, which has gone on pruning.
		if expired[old.ID] || old.Swarm != "" || target.ReadOnly || v.Recovery() != nil {
			todo.Add(store.Backups.Delete(old))
			continue
		}
		if missing++; old.Missing == "" {
			b := *old
			b.State, b.Missing, b.Snapshot, b.Err = cluster.BackupFailed, old.Snapshot, "", "its snapshot has disappeared from the target"
			todo.Add(store.Backups.Update(&b))
		}
	}
	return todo, missing
}

// sync updates the backups in the store to match the snapshots in a repository. See Sync for missing.
func (l *Loop) sync(ctx context.Context, repo *restic.Repo, target *cluster.BackupTarget) (missing int, err error) {
	snapshots, err := repo.Snapshots(ctx)
	if err != nil {
		return 0, err
	}
	return l.record(ctx, target, repo.Path, snapshots)
}

// record is sync for snapshots that have been read.
func (l *Loop) record(ctx context.Context, target *cluster.BackupTarget, repository string, snapshots []restic.Snapshot) (missing int, err error) {
	for range 3 { // a user or the plan may write one of the backups meanwhile
		v := l.Store.View()
		var todo reconcile.Todo
		todo, missing = Sync(time.Now(), v, target, repository, List(v, target.Name, repository, snapshots))
		if err = reconcile.Apply(ctx, l.Propose, todo); !errors.Is(err, errs.ErrStale) {
			break
		}
	}
	return missing, err
}

package volume

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/statustext"
)

// Keeper keeps the records of a Store in step with the swarm's. What protects a volume is on disk, so that it also holds
// without a manager.
type Keeper struct{ Store *Store }

// Changed signals that Report may have changed. Signals are coalesced, and there must be only one reader.
func (k Keeper) Changed() <-chan struct{} { return k.Store.changed }

func (k Keeper) signal() {
	select {
	case k.Store.changed <- struct{}{}:
	default:
	}
}

// Report lists the named volumes for the swarm, and the kept ones that users have removed.
func (k Keeper) Report() (report nodeapi.VolumeReport, err error) {
	k.Store.renaming.RLock()
	all, warnings, err := k.Store.all()
	k.Store.renaming.RUnlock()
	if err == nil && len(warnings) > 0 { // the swarm would take a volume with an unreadable record for deleted
		err = errors.New(warnings[0])
	}
	present := map[string]bool{}
	for _, r := range all {
		if _, anonymous := r.Labels[Anonymous]; !anonymous && validName.MatchString(r.Name) && !r.unwritten() {
			present[cluster.FirstVolumeID(r.Name, r.id())] = true
			report.Volumes = append(report.Volumes, nodeapi.ReportedVolume{
				Name: r.Name, ID: r.id(), VolumeID: r.VolumeID, Kept: r.Kept, Named: r.Named, SealedBy: r.sealer(), Replica: r.Replica,
				Labels: cluster.OwnerLabels(r.exportedLabels()), External: !r.onDisk(), Written: r.Copy.Written, Conflict: r.Copy.Conflict,
			})
		}
	}
	// A removal is noted before it begins, so the notes are read after the volumes.
	notes, _ := os.ReadDir(k.removalsDir()) // it exists after the first removal
	for _, note := range notes {
		if !present[note.Name()] && len(report.Removed) < nodeapi.MaxReportedVolumes {
			report.Removed = append(report.Removed, note.Name())
		}
	}
	return report, err
}

// Reported forgets the removals of a report that the leader has stored.
func (k Keeper) Reported(report nodeapi.VolumeReport) {
	for _, name := range report.Removed {
		_ = os.Remove(filepath.Join(k.removalsDir(), name)) // if it stays, it is reported again
	}
}

func (k Keeper) removalsDir() string { return filepath.Join(k.Store.root, ".removed") }

// noteRemoval notes that a user removes a volume, if it is kept. Without the note, as on a full disk, the swarm takes the
// volume for missing, and its tasks wait.
func (k Keeper) noteRemoval(r record) (undo func()) {
	if !r.Kept {
		return func() {}
	}
	note := filepath.Join(k.removalsDir(), cluster.FirstVolumeID(r.Name, r.id()))
	if err := errors.Join(os.MkdirAll(k.removalsDir(), 0o700), os.WriteFile(note, nil, 0o600), atomicfile.SyncDir(k.removalsDir())); err != nil {
		k.Store.log.Warn("cannot note the removal of a kept volume", "volume", r.Name, "err", err)
	}
	return func() { _ = os.Remove(note) }
}

// Check returns errdefs.ErrUnavailable unless this host has the copy of a volume with an id. The swarm then gets a report,
// since the volume may have vanished unnoticed.
func (k Keeper) Check(name, copyID string) (err error) {
	defer func() {
		if err != nil {
			k.signal()
		}
	}()
	switch r, err := k.Store.read(name); {
	case errors.Is(err, fs.ErrNotExist):
		return statustext.WaitsForf("volume %s, which is missing on this node", name)
	case err != nil:
		return errs.Unavailablef("%v", err)
	case r.id() != copyID:
		return statustext.WaitsForf("volume %s: this node has another one of that name", name)
	}
	return nil
}

// Mark stores the id of a volume, whether it is kept, and whether a service names it, if this host has the copy with
// copyID. An empty id changes none.
func (k Keeper) Mark(ctx context.Context, name, copyID, id string, kept, named bool) error {
	return k.Store.edit(ctx, name, func(r record) error {
		if r.id() != copyID {
			return nil
		}
		defer k.signal()
		r.VolumeID, r.Kept, r.Named = cmp.Or(id, r.VolumeID), kept, named
		return k.Store.save(r)
	})
}

// Remove is Store.Remove for a manager. named says whether a service names the volume now, and overrides what the record says.
// A kept volume that is named is only set aside.
func (k Keeper) Remove(ctx context.Context, name string, named bool) error {
	if _, err := k.Store.Data(name); err != nil {
		return err
	}
	return k.Store.edit(ctx, name, func(r record) error {
		const force = false
		r.Named = named
		return k.Store.remove(ctx, r, force)
	})
}

// Expire deletes the kept volumes that a removal has set aside, once their cluster.RemovalGrace has ended. A volume stays while
// a service names it.
func (k Keeper) Expire(ctx context.Context) error {
	const force = false
	all, _, err := k.Store.all()
	for _, r := range all {
		if _, expires, removed := cluster.ParseRemoved(r.Name); removed && r.Kept && time.Now().After(expires) && !r.Named {
			err = errors.Join(err, k.Store.Remove(ctx, r.Name, force))
		}
	}
	return err
}

// Attach returns the name of the volume for a mount of a replica. That is known if it is not empty, or else the volume that
// this host has for the mount, or else the anonymous volume previous, or else a new one. A new volume gets labels.
func (k Keeper) Attach(ctx context.Context, m cluster.ReplicaMount, known, previous string, labels map[string]string) (string, error) {
	unlock, err := k.Store.busy.Lock(ctx, "/"+m.VolumeName()) // no volume has this name
	if err != nil {
		return "", err
	}
	defer unlock()
	name := known
	if name == "" {
		if name, err = k.nameFor(m, previous); err != nil {
			return "", err
		}
	}
	if unlock, err = k.Store.busy.Lock(ctx, name); err != nil {
		return "", err
	}
	defer unlock()
	r, err := k.Store.readLocal(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := k.Store.checkCount(labels[cluster.LabelStack]); err != nil {
			return "", err
		}
		r = record{Name: name, Created: time.Now(), Labels: labels, Replica: &m}
		defer k.Store.event(events.ActionCreate, r, nil)
		return name, k.Store.write(r)
	case err != nil || r.Replica != nil && *r.Replica == m:
		return name, err
	}
	if _, anonymous := r.Labels[Anonymous]; anonymous {
		delete(r.Labels, Anonymous)
		maps.Copy(r.Labels, labels)
	}
	r.Replica = &m
	defer k.signal()
	return name, k.Store.save(r)
}

// nameFor is the part of Attach that selects a name.
func (k Keeper) nameFor(m cluster.ReplicaMount, previous string) (string, error) {
	all, _, err := k.Store.all()
	if err != nil {
		return "", err
	}
	for _, r := range all {
		if r.Replica != nil && *r.Replica == m && !r.sealed() {
			return r.Name, nil
		}
	}
	if r, err := k.Store.read(previous); err == nil && r.onDisk() {
		if _, anonymous := r.Labels[Anonymous]; anonymous {
			return previous, nil
		}
	}
	// The name may be taken by a volume that a renamed service still has.
	name := m.VolumeName()
	for slices.ContainsFunc(all, func(r record) bool { return r.Name == name }) {
		name += "_"
	}
	return name, checkName(name)
}

// setStack sets the label of a volume's stack, or removes it if stack is empty.
func (r *record) setStack(stack string) {
	if delete(r.Labels, cluster.LabelStack); stack != "" {
		r.Labels = withLabel(r.Labels, cluster.LabelStack)
		r.Labels[cluster.LabelStack] = stack
	}
}

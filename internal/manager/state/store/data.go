package store

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// Rows of the table of nouns for the data of volumes. They have no events.
var (
	LocalVolumes = &Noun[cluster.LocalVolume]{
		Kind: KindLocalVolume, Name: "local volume", Taken: "volume %s already exists",
		Head: func(o *cluster.LocalVolume) Head {
			if o.Replica == nil {
				return Head{ID: o.Name, Meta: &o.Meta}
			}
			return Head{o.Name, o.Replica.Service + "/" + o.Name, &o.Meta} // the index of names serves ReplicaVolumes
		},
		Summarize: func(_ *cluster.LocalVolume, t *Summary) { t.Gone = true },
	}
	Transfers = &Noun[cluster.Transfer]{
		Kind: KindTransfer, Name: "transfer", Taken: "transfer %s already exists",
		Head:      func(o *cluster.Transfer) Head { return Head{ID: o.ID, Meta: &o.Meta} },
		Summarize: func(_ *cluster.Transfer, t *Summary) { t.Gone = true },
	}
	BackupTargets = &Noun[cluster.BackupTarget]{
		Kind: KindBackupTarget, Name: "backup target", Taken: "backup target %s already exists",
		Head:      func(o *cluster.BackupTarget) Head { return Head{o.ID, o.Name, &o.Meta} },
		Summarize: func(_ *cluster.BackupTarget, t *Summary) { t.Gone = true },
	}
	Backups = &Noun[cluster.Backup]{
		Kind: KindBackup, Name: "backup", Taken: "backup %s already exists",
		Head:      func(o *cluster.Backup) Head { return Head{ID: o.ID, Meta: &o.Meta} },
		Summarize: func(_ *cluster.Backup, t *Summary) { t.Gone = true },
	}
)

// LocalVolume returns what the swarm knows of the nodes' volumes of a name, or nil.
func (v View) LocalVolume(name string) *cluster.LocalVolume {
	return LocalVolumes.in(v.tables).get(name)
}

// ReplicaVolumes returns the volumes with a ReplicaMount of the service of a name. If the name is empty, it returns those
// of all services.
func (v View) ReplicaVolumes(service string) (all []*cluster.LocalVolume) {
	index := LocalVolumes.in(v.tables).byName.bt
	if index.Len() == 0 {
		return nil
	}
	index.AscendGreaterOrEqual(keyed{key: service + "/"}, func(k keyed) bool {
		volume := k.obj.(*cluster.LocalVolume)
		matches := service == "" || volume.Replica.Service == service
		if matches {
			all = append(all, volume)
		}
		return matches
	})
	return all
}

// StackOf returns the record of a service's stack, or nil.
func (v View) StackOf(s *cluster.Service) *cluster.Stack {
	return Stacks.Get(v, s.Spec.Labels[cluster.LabelStack])
}

// EditVolume returns a copy of a volume's record, or a new one, to be written with PutVolume.
func (v View) EditVolume(name string) *cluster.LocalVolume {
	if o := v.LocalVolume(name); o != nil {
		c := *o
		c.Copies = slices.Clone(c.Copies)
		return &c
	}
	return &cluster.LocalVolume{Name: name}
}

// PutVolume writes the result of EditVolume.
func PutVolume(o *cluster.LocalVolume) Change {
	if o.Version == 0 {
		return LocalVolumes.Create(o)
	}
	return LocalVolumes.Update(o)
}

// HoldVolumes returns the writes that hold volumes. free is false if another transfer or backup holds one of them.
func (v View) HoldVolumes(names []string, hold *cluster.Hold) (changes []Change, free bool) {
	for _, name := range names {
		o := v.EditVolume(name)
		if o.Hold != nil && o.Hold.By != hold.By {
			return nil, false
		}
		o.Hold = hold
		changes = append(changes, PutVolume(o))
	}
	return changes, true
}

// ReleaseVolumes returns the writes that end the holds of a transfer or a backup.
func (v View) ReleaseVolumes(names []string, by string) (changes []Change) {
	for _, name := range names {
		if o := v.EditVolume(name); o.Hold != nil && o.Hold.By == by {
			o.Hold = nil
			changes = append(changes, PutVolume(o))
		}
	}
	return changes
}

// Target returns the backup target of a name, or nil. If the name is empty, it returns the oldest one.
func (v View) Target(name string) (target *cluster.BackupTarget) {
	if name != "" {
		return BackupTargets.in(v.tables).named(name)
	}
	for _, o := range BackupTargets.in(v.tables).list() {
		if target == nil || o.CreatedAt.Before(target.CreatedAt) {
			target = o
		}
	}
	return target
}

// LastBackup returns the newest good backup or dump of the data that a volume has or should have, or nil. If that data has
// no id, every backup with the name counts.
func (v View) LastBackup(volume string) (last *cluster.Backup) {
	o := v.EditVolume(volume)
	id := o.ID
	if id == "" && len(o.Copies) == 1 {
		id = o.IDOn(o.Copies[0].NodeID)
	}
	for _, b := range Backups.in(v.tables).list() {
		good := b.State == cluster.BackupDone && b.Swarm == "" && !b.Shrunk && !b.Local()
		sources := cluster.Backup{Volumes: b.Sources()}
		if good && sources.HasVolume(volume, id) && (last == nil || b.Started.After(last.Started)) {
			last = b
		}
	}
	return last
}

// Recovery returns the state of a restore of the whole swarm, or nil.
func (v View) Recovery() *cluster.Recovery {
	if v.cluster == nil {
		return nil
	}
	return v.cluster.Recovery
}

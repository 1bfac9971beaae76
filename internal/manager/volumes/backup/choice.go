package backup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Choose sets the backups that r restores, and what it says about the rest. v is a state that was written at the time
// made. If confirmed is not nil, only those snapshots count.
//
// Each volume gets its newest backup up to r.Until that has not shrunk, whichever service has made it.
func Choose(v store.View, r *cluster.Recovery, made time.Time, confirmed []string) {
	c := &choice{
		v: v, r: r, made: made, owners: slot.NewOwners(v), users: map[string][]string{}, names: map[string]string{},
		chosen: map[part]*cluster.Backup{}, dumped: map[part]*cluster.Backup{},
	}
	r.Restores, r.Lost, r.Directories = []cluster.PlannedRestore{}, nil, nil
	c.findVolumes()
	candidates := slices.DeleteFunc(slices.Clone(store.Backups.List(v)), func(b *cluster.Backup) bool {
		return !b.OfService() || !b.Stored() || !r.Until.IsZero() && b.Started.After(r.Until) || confirmed != nil && !slices.Contains(confirmed, b.Snapshot)
	})
	slices.SortStableFunc(candidates, func(a, b *cluster.Backup) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), b.Started.Compare(a.Started))
	})
	var dumps []*cluster.Backup
	for _, b := range candidates {
		if b.Kind == cluster.BackupVolumes {
			c.addVolumes(b)
		} else if c.chooseDump(b) {
			dumps = append(dumps, b)
		}
	}
	for _, b := range dumps {
		c.addDump(b)
	}
	c.findLost(candidates)
	slices.SortStableFunc(r.Restores, func(x, y cluster.PlannedRestore) int {
		a, b := store.Backups.Get(v, x.Backup), store.Backups.Get(v, y.Backup)
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Slot, b.Slot))
	})
}

// rank puts the backups that have lost data behind all others.
func rank(b *cluster.Backup) int {
	if b.Suspect != "" && b.Shrunk {
		return 1
	}
	return 0
}

// choice is the state of one call of Choose.
type choice struct {
	v      store.View
	r      *cluster.Recovery
	made   time.Time
	owners *slot.Owners
	users  map[string][]string // ids of services, by the name of each volume that should come back
	names  map[string]string   // of those volumes, by their ids
	chosen map[part]*cluster.Backup
	dumped map[part]*cluster.Backup // the chosen dumps, by their replicas and the volumes that they stand for
}

// part is what one backup is chosen for: a volume, its data on one host or of one replica, or a replica.
type part struct{ volume, host, service, slot string }

// findVolumes collects the volumes of all nodes and services, except those that were set aside.
func (c *choice) findVolumes() {
	for _, o := range store.LocalVolumes.List(c.v) {
		if dir := o.Directory(); dir != "" {
			c.r.Directories = append(c.r.Directories, fmt.Sprintf("%s of %s on %s; copy it to a node, then run 'skep volume move --existing %s NODE'",
				dir, o.Replica.Service, slot.NodeName(c.v, o, o.Home), o.Name))
		} else if !o.External() && !strings.Contains(o.Name, cluster.AsideMark) {
			c.users[o.Name] = nil
		}
	}
	for _, s := range c.v.Services() {
		for _, t := range replicas(c.v, s) {
			for _, u := range slot.Uses(c.v, t) {
				if u.Volume.Directory() == "" && !slices.Contains(c.users[u.Name], s.ID) {
					c.users[u.Name] = append(c.users[u.Name], s.ID)
				}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.users)) {
		for _, id := range idsOf(c.v.LocalVolume(name)) {
			c.names[id] = name
		}
	}
}

// idsOf returns the ids of the data that counts under the name of a volume. o may be nil.
func idsOf(o *cluster.LocalVolume) (ids []string) {
	switch {
	case o == nil:
		return nil
	case o.Kept && o.ID != "" && o.Left == "" && !o.Diverged: // other nodes may still have data that was given up
		return []string{o.ID}
	}

	ids = []string{o.ID}
	for _, c := range o.Copies {
		ids = append(ids, o.IDOn(c.NodeID))
	}
	return slices.DeleteFunc(ids, func(id string) bool { return id == "" })
}

// nameOf returns the name that a volume of a backup has in the state, or "" if it should not come back.
func (c *choice) nameOf(b *cluster.Backup, x cluster.TransferVolume) string {
	_, wanted := c.users[x.Name]
	ids := idsOf(c.v.LocalVolume(x.Name))
	switch {
	case wanted && (x.ID == "" || slices.Contains(ids, x.ID)):
		return x.Name
	case c.names[x.ID] != "":
		return c.names[x.ID]
	case wanted && (len(ids) == 0 || b.Started.After(c.made)): // the state cannot know this id
		return x.Name
	}
	return "" // a user has given the name to other data
}

// onEachNode reports whether the nodes may have different data under the name of a volume. o may be nil.
func onEachNode(o *cluster.LocalVolume) bool { return o == nil || o.Home == "" && len(o.Copies) != 1 }

// hostOf returns the host name of the node that had a volume of a backup, or "". x has its name in the state.
func hostOf(v store.View, b *cluster.Backup, x cluster.TransferVolume) string {
	o := v.EditVolume(x.Name)
	if home := o.CopyOn(o.Home); home != nil {
		return home.Hostname
	}
	for _, c := range o.Copies {
		if len(o.Copies) == 1 || o.IDOn(c.NodeID) == x.ID || c.Hostname == b.Slot {
			return c.Hostname
		}
	}
	return b.Node
}

// addVolumes plans to restore the volumes of a backup that have none yet.
func (c *choice) addVolumes(b *cluster.Backup) {
	restore := cluster.PlannedRestore{Backup: b.ID}
	for _, x := range b.Volumes {
		if x.Original, x.Name = x.Name, c.nameOf(b, x); x.Name == "" {
			continue
		}
		if dump := c.dumped[c.partOf(b, x.Name)]; dump != nil {
			c.skip(b, dump)
			continue
		}
		o := c.v.LocalVolume(x.Name)
		parts := []part{{volume: x.Name}}
		if onEachNode(o) {
			parts = []part{{volume: x.Name, service: b.Service, slot: b.Slot}}
			if host := hostOf(c.v, b, x); host != "" {
				parts = append(parts, part{volume: x.Name, host: host})
			}
		}
		if i := slices.IndexFunc(parts, func(p part) bool { return c.chosen[p] != nil }); i >= 0 {
			c.skip(b, c.chosen[parts[i]])
			continue
		}
		for _, p := range append(parts, part{volume: x.Name}) {
			c.chosen[p] = b
		}
		users := c.users[x.Name]
		if s := c.owners.Of(b); s != nil && slices.Contains(users, s.ID) && (o == nil || !o.Kept) {
			users = []string{s.ID} // the others need not run on the same node
		}
		if o != nil && !onEachNode(o) {
			x.ID = cmp.Or(x.ID, o.ID)
		}
		restore.Volumes, restore.Services = append(restore.Volumes, x), append(restore.Services, users...)
	}
	if len(restore.Volumes) > 0 {
		slices.Sort(restore.Services)
		restore.Services = slices.Compact(restore.Services)
		c.add(b, restore)
	}
}

// chooseDump chooses a dump unless a better dump of its replica or a better copy of its data was chosen before, and reports
// whether it has done so. It must be called for the best backups first.
func (c *choice) chooseDump(b *cluster.Backup) bool {
	const wholeReplica = "" // in place of a volume's name; see partOf
	s := c.owners.Of(b)
	if s == nil || replicaOf(c.v, s, b) == nil {
		return false
	}
	names, better := (&cluster.Transfer{Volumes: b.Dumped}).Names(), c.dumped[c.partOf(b, wholeReplica)]
	if name := DumpedVolume(c.v, s, b); name != "" {
		if x := c.chosen[part{volume: name}]; x != nil && c.partOf(x, name) == c.partOf(b, name) {
			better = cmp.Or(better, x)
		}
		names = []string{name}
	}
	if better != nil {
		c.skip(b, better)
		return false
	}
	for _, name := range append(names, wholeReplica) {
		c.dumped[c.partOf(b, name)] = b
	}
	return true
}

// partOf returns the part for a volume of the replica that has made a backup or, if volume is empty, for that replica.
func (c *choice) partOf(b *cluster.Backup, volume string) part {
	p := part{volume: volume, service: b.Service, slot: b.Slot}
	if s := c.owners.Of(b); s != nil {
		p.service = s.Spec.Name
	}
	return p
}

// addDump plans to start the replica of a dump with empty volumes where no copy brings them back, and to load the dump if
// that is safe. b must be a dump that chooseDump has chosen.
func (c *choice) addDump(b *cluster.Backup) {
	s := c.owners.Of(b)
	t, dumpedVolume := replicaOf(c.v, s, b), DumpedVolume(c.v, s, b) // empty if it is not known, or not on a node's disk
	restore, hasCopy := cluster.PlannedRestore{Backup: b.ID, Services: []string{s.ID}}, false
	for _, u := range slot.Uses(c.v, t) {
		if c.chosen[part{volume: u.Name}] != nil {
			hasCopy = true
		} else if u.Volume.Directory() == "" {
			restore.Volumes = append(restore.Volumes, cluster.TransferVolume{Name: u.Name, Target: u.Target})
		}
	}
	empty := &cluster.Transfer{Volumes: restore.Volumes}
	// Data that is not in these volumes may have survived, and in a drill it may be that of the real swarm.
	elsewhere := slices.ContainsFunc(slot.Coverage(c.v, t), func(d slot.DataMount) bool { return !empty.Has(d.Use.Name) })
	startsEmpty := empty.Has(dumpedVolume) || dumpedVolume == "" && len(restore.Volumes) > 0 && !elsewhere
	restore.Load = startsEmpty && s.Options().BackupLoadCommand != nil
	restore.ByHand = startsEmpty && !restore.Load
	if dumpedVolume == "" && restore.Load && len(restore.Volumes) > 1 {
		c.r.Warnings = append(c.r.Warnings, fmt.Sprintf("the %s of %s start empty, and get only what its dump has", slot.Volumes(empty.Names()), s.Spec.Name))
	}
	dumpsOtherStorage := slices.ContainsFunc(slot.Coverage(c.v, t), func(d slot.DataMount) bool { return d.Cover == slot.ByDump }) && dumpedVolume == ""
	if !hasCopy || dumpsOtherStorage || empty.Has(dumpedVolume) || dumpedVolume == "" && len(restore.Volumes) > 0 {
		c.add(b, restore)
	}
}

func (c *choice) add(b *cluster.Backup, restore cluster.PlannedRestore) {
	if c.r.Restores = append(c.r.Restores, restore); b.Suspect != "" {
		c.warn(b, "looks incomplete, and there is no better one")
	}
}

// skip says so if a backup is not restored although it is newer than the chosen one.
func (c *choice) skip(b, chosen *cluster.Backup) {
	if b.Suspect != "" && b.Started.After(chosen.Started) {
		c.warn(b, "is newer but looks incomplete, so it is skipped")
	}
}

// warn adds a warning about a suspect backup, unless there is one about a newer backup of its service.
func (c *choice) warn(b *cluster.Backup, text string) {
	prefix := "the backup of " + b.Service + " of "
	if !slices.ContainsFunc(c.r.Warnings, func(w string) bool { return strings.HasPrefix(w, prefix) && strings.Contains(w, text) }) {
		c.r.Warnings = append(c.r.Warnings, fmt.Sprintf("%s%s (%.12s) %s: %s", prefix, b.Started.UTC().Format(cluster.BackupTime), b.ID, text, b.Suspect))
	}
}

// findLost lists the volumes for which no backup was chosen, and names a backup of what such a volume has replaced.
func (c *choice) findLost(candidates []*cluster.Backup) {
	for _, name := range slices.Sorted(maps.Keys(c.users)) {
		loadsInto := func(r cluster.PlannedRestore) bool {
			b := store.Backups.Get(c.v, r.Backup)
			return r.Load && (&cluster.Transfer{Volumes: r.Volumes}).Has(name) && cmp.Or(DumpedVolume(c.v, c.owners.Of(b), b), name) == name
		}
		if slices.ContainsFunc(c.r.Restores, loadsInto) {
			continue
		}
		if c.chosen[part{volume: name}] == nil {
			c.r.Lost = append(c.r.Lost, name)
			replaced := func(b *cluster.Backup) bool {
				return b.HasVolume(name, "") && !b.HasVolume(name, c.v.EditVolume(name).ID)
			}
			if i := slices.IndexFunc(candidates, replaced); i >= 0 {
				c.r.Warnings = append(c.r.Warnings, fmt.Sprintf("the backup of %s has an earlier volume of the name %s. To go on with that "+
					"data, run 'skep backup restore %.12s' afterwards", candidates[i].Started.UTC().Format(cluster.BackupTime), name, candidates[i].ID))
			}
		} else if o := c.v.LocalVolume(name); o != nil && onEachNode(o) {
			for _, x := range o.Copies {
				if c.chosen[part{volume: name, host: x.Hostname}] == nil {
					c.r.Lost = append(c.r.Lost, name+" on "+x.Hostname)
				}
			}
		}
	}
}

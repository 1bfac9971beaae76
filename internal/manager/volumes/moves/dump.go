package moves

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// restoresDump reports whether a transfer makes empty volumes for a dump of the first of its services.
func restoresDump(t *cluster.Transfer) bool { return t.Source == cluster.FromEmpty && t.Backup != "" }

// verifyDump has the node read the dump of a restore, so that no database is stopped for one that cannot be read.
func (r *run) verifyDump(ctx context.Context) error {
	if !restoresDump(r.t) {
		return nil
	}
	v := r.Store.View()
	b := store.Backups.Get(v, r.t.Backup)
	if b == nil || v.Target(b.Target) == nil {
		return errNoBackup
	}
	req := datacall.Request{Op: datacall.Verify, Snapshot: b.Snapshot, Repository: v.Target(b.Target).Repository(b.Repository)}
	_, err := r.Nodes.Call(ctx, v.Node(r.t.To), req, nil, nil)
	return err
}

// requestLoad returns the write that has package backup load the dump of a restore, instead of any that its replica awaits.
// For other transfers it is endWaits.
func requestLoad(v store.View, t *cluster.Transfer) []store.Change {
	if !restoresDump(t) {
		return endWaits(v, t)
	}
	c, serviceID, dump := *v.Cluster(), t.Services[0], store.Backups.Get(v, t.Backup)
	c.UnloadedDumps, c.DumpLoads = maps.Collect(maps.All(c.UnloadedDumps)), maps.Collect(maps.All(c.DumpLoads))
	maps.DeleteFunc(c.DumpLoads, func(id string, load cluster.DumpLoad) bool {
		old := store.Backups.Get(v, id)
		return load.Replaced && (old == nil || dump != nil && old.Service == dump.Service)
	})
	awaited := []string{t.Backup}
	for _, id := range c.UnloadedDumps[serviceID] {
		if old := store.Backups.Get(v, id); old != nil && dump != nil && old.Slot != dump.Slot {
			awaited = append(awaited, id)
		} else {
			delete(c.DumpLoads, id)
		}
	}
	c.UnloadedDumps[serviceID], c.DumpLoads[t.Backup] = awaited, cluster.DumpLoad{State: cluster.BackupPending}
	return []store.Change{store.PutCluster(&c)}
}

// endWaits returns the write that removes dumps from Cluster.UnloadedDumps if a transfer has given their volumes other data,
// so that their services no longer wait for them. It returns nil if there is no such dump.
func endWaits(v store.View, t *cluster.Transfer) []store.Change {
	if v.Cluster() == nil || len(v.Cluster().UnloadedDumps) == 0 || t.Source != cluster.FromExisting && t.Source != cluster.FromBackup {
		return nil
	}
	c, ended := *v.Cluster(), false
	c.UnloadedDumps, c.DumpLoads = maps.Clone(c.UnloadedDumps), maps.Clone(c.DumpLoads)
	for _, serviceID := range t.Services {
		c.UnloadedDumps[serviceID] = slices.DeleteFunc(slices.Clone(c.UnloadedDumps[serviceID]), func(id string) bool {
			dump, load := cmp.Or(store.Backups.Get(v, id), &cluster.Backup{}), c.DumpLoads[id]
			// Only the dump's own volume counts, since a restore of the swarm brings the others back while the replica waits.
			hasVolume := len(dump.Dumped) == 1 && t.Has(dump.Dumped[0].Name)
			// A return to set-aside data also counts, if it undoes this load or the service waits for no other dump.
			undoes := load.Undo == t.ID || t.Reinstalls() && len(v.Cluster().UnloadedDumps[serviceID]) == 1
			if load.Active() || !hasVolume && !undoes {
				return false
			}
			ended, load.Replaced = true, true
			if wasRequested := load.State != ""; wasRequested { // its record stays, since a client may wait for the result
				c.DumpLoads[id] = load
			} else {
				delete(c.DumpLoads, id)
			}
			return true
		})
		if len(c.UnloadedDumps[serviceID]) == 0 {
			delete(c.UnloadedDumps, serviceID)
		}
	}
	if !ended {
		return nil
	}
	return []store.Change{store.PutCluster(&c)}
}

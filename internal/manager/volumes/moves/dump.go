package moves

import (
	"context"
	"maps"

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
func requestLoad(v store.View, t *cluster.Transfer) []store.Change {
	if !restoresDump(t) {
		return nil
	}
	c, serviceID, dump := *v.Cluster(), t.Services[0], store.Backups.Get(v, t.Backup)
	c.UnloadedDumps, c.DumpLoads = maps.Collect(maps.All(c.UnloadedDumps)), maps.Collect(maps.All(c.DumpLoads))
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

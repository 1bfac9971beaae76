package volumes

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/moves"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// report stores the volumes of a node. Package dispatch calls it on the leader.
func (a *API) report(ctx context.Context, r nodeapi.VolumeReport) (none, error) {
	v := a.calls.Store.View()
	n := v.Node(r.NodeID)
	if n == nil {
		return none{}, errs.NotFoundf("node %s not found", r.NodeID)
	}
	return none{}, reconcile.Apply(ctx, a.calls.Propose, moves.Record(v, n, r))
}

// Volumes lists the named volumes on the disks of all nodes, without their sizes.
func (a *API) Volumes(ctx context.Context) ([]skepapi.NodeVolume, error) {
	return calls.Ask(ctx, a.calls, "data.volumes", none{}, a.volumes)
}

func (a *API) volumes(context.Context, none) ([]skepapi.NodeVolume, error) {
	return ShowVolumes(a.calls.Store.View()), nil
}

// ShowVolumes returns the volumes of all nodes as the API does, without their sizes.
func ShowVolumes(v store.View) []skepapi.NodeVolume {
	users, onDrain, obstacles := map[[2]string][]string{}, map[[2]string]string{}, map[[2]string]string{} // by volume and node
	for _, s := range slot.WithReplicaVolumes(v, withVolumes(v)) {
		for _, t := range v.TasksOf(s.ID) {
			for _, u := range slot.Uses(v, t) {
				at := [2]string{u.Name, t.NodeID}
				if !t.Active() || slices.Contains(users[at], s.Spec.Name) {
					continue
				}
				if users[at] = append(users[at], s.Spec.Name); u.Keep && u.Volume.Directory() != "" {
					onDrain[at] = skepapi.DrainStays
				} else if u.Keep {
					onDrain[at], obstacles[at] = skepapi.DrainMoves, cmp.Or(obstacles[at], drainObstacle(v, s, t))
				} else if u.Own && s.Options().KeepData == nil {
					onDrain[at] = cmp.Or(onDrain[at], skepapi.DrainLeaves)
				}
			}
		}
	}
	list := []skepapi.NodeVolume{}
	for _, o := range store.LocalVolumes.List(v) {
		for _, c := range copies(o) {
			if c.External {
				continue
			}
			row := skepapi.NodeVolume{
				Name: o.Name, ID: o.IDOn(c.NodeID), Directory: o.Directory(), Database: c.Database, Target: o.Target, Empty: c.Empty, Conflict: c.Conflict,
				NodeID: c.NodeID, Node: slot.NodeName(v, o, c.NodeID), Labels: c.Labels, Size: -1, DatabaseVersion: c.DatabaseVersion,
				Services: users[[2]string{o.Name, c.NodeID}], OnDrain: onDrain[[2]string{o.Name, c.NodeID}], Note: note(v, o, c.NodeID),
			}
			row.DrainObstacle = obstacles[[2]string{o.Name, c.NodeID}]
			home := slot.Home(v, o) == c.NodeID
			if row.Kept = o.Kept && home; len(row.Services) == 0 && home && o.Service != "" {
				row.Services = []string{o.Service}
			}
			row.Lost = row.Kept && (o.Missing() || v.Node(c.NodeID).Down())
			row.LeftBehind = o.Left == c.NodeID
			row.LastBackup = lastBackup(v, row)
			list = append(list, row)
		}
	}
	slices.SortFunc(list, func(a, b skepapi.NodeVolume) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Node, b.Node))
	})
	return list
}

// drainObstacle returns why a drain cannot move the kept volumes of a task, or "". It does not foresee a lack of resources.
func drainObstacle(v store.View, s *cluster.Service, t *cluster.Task) string {
	if slices.ContainsFunc(slot.Uses(v, t), func(u slot.Use) bool { return u.Keep && u.Volume.Directory() != "" }) {
		return "its service also writes to a directory of the node"
	}
	constraints, _ := cluster.ParseConstraints(cluster.ConstraintsOf(s.Spec)) // stored ones are valid
	obstacle := "there is no other active node"
	for _, n := range v.Nodes() {
		if n.ID == t.NodeID || n.Down() || n.Draining() || n.Paused() {
			continue
		}
		if cluster.MatchAll(constraints, n) {
			return ""
		}
		obstacle = "no other active node meets the constraints of its service"
	}
	return obstacle
}

// copies returns the copies of a volume, and one for its home if it is missing there.
func copies(o *cluster.LocalVolume) []cluster.VolumeCopy {
	if o.State() == cluster.VolumeAbsent {
		return append(slices.Clip(o.Copies), cluster.VolumeCopy{NodeID: o.Home})
	}
	return o.Copies
}

// lastBackup returns the time of the last copy or dump of the data that a node has. A backup without ids counts for the node
// that made it. A volume that was set aside shares its id with its successor, whose backups do not count.
func lastBackup(v store.View, row skepapi.NodeVolume) (last time.Time) {
	aside := strings.Contains(row.Name, cluster.AsideMark)
	for _, b := range store.Backups.List(v) {
		has := slices.ContainsFunc(b.Sources(), func(x cluster.TransferVolume) bool {
			return x.ID == row.ID || x.ID == "" && x.Name == row.Name && b.NodeID == row.NodeID
		})
		// A node that was away reports such a volume late, when its successor elsewhere has backups already.
		ofSuccessor := b.NodeID != row.NodeID || b.Started.After(v.EditVolume(row.Name).CreatedAt)
		if aside && ofSuccessor && !b.HasVolume(row.Name, "") {
			continue
		}
		if has && b.State == cluster.BackupDone && b.Swarm == "" && !b.Shrunk && !b.Local() && b.Started.After(last) {
			last = b.Started
		}
	}
	return last
}

// note says what is special about the copy of a volume on a node.
func note(v store.View, o *cluster.LocalVolume, nodeID string) string {
	for _, t := range store.Transfers.List(v) {
		outdated := func(c cluster.Chore) bool {
			return c.NodeID == nodeID && c.Volume == o.Name && c.Op != cluster.ChoreCancel
		}
		switch {
		case !t.Has(o.Name):
		case slices.ContainsFunc(t.Chores, outdated),
			t.From == nodeID && t.To != nodeID && (t.Phase == cluster.TransferInstalling || t.Phase == cluster.TransferStarting):
			return "outdated"
		case t.Busy() && t.From == nodeID && t.Backup != "":
			return "being restored"
		case t.Busy() && t.From == nodeID:
			return "moving"
		}
	}
	switch n := v.Node(nodeID); {
	case o.Awaited && o.Home == nodeID:
		return "waits for its restore"
	case n == nil:
		return "node was removed"
	case n.Down():
		return "node is down"
	case o.Left == nodeID:
		return "left behind"
	case o.State() == cluster.VolumeAbsent && o.Home == nodeID:
		return "missing"
	case o.State() == cluster.VolumeReplaced && o.Home == nodeID:
		return "replaced by another volume"
	case o.Directory() != "":
		return "ties its service to the directory " + o.Directory()
	}
	return ""
}

type removeReq struct {
	Volume, Node string
	Rights       *cluster.ClientRights
}

// RemoveVolume has a node remove one of its volumes. The node refuses if a container refers to it. The volume of a
// removed node is only forgotten, and so is a missing one.
func (a *API) RemoveVolume(ctx context.Context, volume, node string, rights *cluster.ClientRights) error {
	_, err := calls.Ask(ctx, a.calls, "data.remove", removeReq{volume, node, rights}, a.removeVolume)
	return err
}

func (a *API) removeVolume(ctx context.Context, r removeReq) (none, error) {
	v := a.calls.Store.View()
	o := v.LocalVolume(r.Volume)
	c, err := findCopy(v, r)
	switch {
	case err != nil:
		return none{}, err
	case o.Hold != nil || slices.ContainsFunc(store.Transfers.List(v), func(t *cluster.Transfer) bool { return t.Busy() && t.Needs(o.Name) }):
		return none{}, errs.Conflictf("a move, restore or backup of volume %s is under way", o.Name)
	case v.Node(c.NodeID) != nil && o.CopyOn(c.NodeID) != nil:
		req := datacall.Request{Op: datacall.Remove, Volumes: []cluster.TransferVolume{{Name: o.Name}}, Named: c.NodeID == o.Home && slot.Named(v, o)}
		_, err = a.Nodes.Call(ctx, v.Node(c.NodeID), req, nil, nil)
		return none{}, err
	case c.NodeID == o.Home && isUsed(v, o.Name): // its task would start without the data
		return none{}, errs.Conflictf("a service waits for volume %s: restore it, or start it empty with 'skep volume move --empty'", o.Name)
	}
	return none{}, a.calls.Propose(ctx, moves.Forget(v, o.Name, c.NodeID))
}

// findCopy returns the copy that a request names: on a node of the swarm, or else on a removed one.
func findCopy(v store.View, r removeReq) (*cluster.VolumeCopy, error) {
	all := slices.DeleteFunc(slices.Clone(copies(v.EditVolume(r.Volume))), func(c cluster.VolumeCopy) bool {
		return c.External || !mayHandle(v, r.Rights, r.Volume, c.Labels)
	})
	n, err := findNode(v, r.Node)
	if err == nil {
		if i := slices.IndexFunc(all, func(c cluster.VolumeCopy) bool { return c.NodeID == n.ID }); i >= 0 {
			return &all[i], nil
		}
		err = errs.NotFoundf("node %s has no volume %.255s; see 'skep volume ls --nodes'", n.Hostname(), r.Volume)
	}
	for _, c := range all {
		if v.Node(c.NodeID) == nil && (c.NodeID == r.Node || c.Hostname == r.Node) {
			return &c, nil
		}
	}
	return nil, err
}

// isUsed reports whether an active task mounts a volume.
func isUsed(v store.View, volume string) bool {
	return slices.ContainsFunc(slot.WithReplicaVolumes(v, withVolumes(v)), func(s *cluster.Service) bool {
		return slices.ContainsFunc(v.TasksOf(s.ID), func(t *cluster.Task) bool { return t.Active() && slot.UsesAny(v, t, volume) })
	})
}

// sizeTimeout is how long a node may take to measure its volumes.
const sizeTimeout = 20 * time.Second

// AddSizes asks the nodes for the sizes of volumes.
func (a *API) AddSizes(ctx context.Context, list []skepapi.NodeVolume) {
	ctx, cancel := context.WithTimeout(ctx, sizeTimeout)
	defer cancel()
	rows := map[string][]*skepapi.NodeVolume{}
	for i := range list {
		rows[list[i].NodeID] = append(rows[list[i].NodeID], &list[i])
	}
	var requests errgroup.Group
	requests.SetLimit(32)
	for id, rows := range rows {
		req := datacall.Request{Op: datacall.Sizes}
		for _, row := range rows {
			req.Volumes = append(req.Volumes, cluster.TransferVolume{Name: row.Name})
		}
		n := a.calls.Store.View().Node(id)
		if n.Down() {
			continue
		}
		requests.Go(func() error {
			reply, _ := a.Nodes.Call(ctx, n, req, nil, nil) // after an error the sizes stay unknown
			for _, row := range rows {
				if size, known := reply.Sizes[row.Name]; known {
					row.Size = size
				}
			}
			return nil
		})
	}
	_ = requests.Wait()
}

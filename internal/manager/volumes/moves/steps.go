package moves

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// run takes one transfer from the phase Copying to Starting. Each phase is in the log before its work begins. The next
// leader continues the copy if the phase Installing has not been reached, and otherwise completes that.
type run struct {
	*Loop
	t        *cluster.Transfer // as this run has last written it
	progress progress
	passes   int // complete passes of a move
}

var errSuperseded = errors.New("the transfer has been ended")

// drive runs the steps of a busy transfer. If one fails before the phase Installing, it fails the transfer.
func (l *Loop) drive(ctx context.Context, id string) {
	r := &run{Loop: l, t: store.Transfers.Get(l.Store.View(), id)}
	if r.t == nil || !r.t.Busy() {
		return
	}
	l.progress.Store(id, &r.progress)
	defer l.progress.Delete(id)
	var err error
	if r.t.Phase != cluster.TransferInstalling {
		if err = r.prepare(ctx); err != nil && !errors.Is(err, errSuperseded) {
			err = r.fail(ctx, err)
			r.t = nil
		}
	}
	if err == nil && r.t != nil {
		err = r.install(ctx)
	}
	if err != nil {
		reconcile.Sleep(ctx, retryAfter) // the loop starts it again if it is still busy
	}
}

// write replaces the transfer by the result of f, which also returns the other changes of the entry.
func (r *run) write(ctx context.Context, f func(store.View, *cluster.Transfer) (*cluster.Transfer, []store.Change, error)) error {
	var next *cluster.Transfer
	err := reconcile.Edit(ctx, r.Store, r.Propose, func(v store.View) (changes []store.Change, err error) {
		t := store.Transfers.Get(v, r.t.ID)
		if t == nil || t.Phase != r.t.Phase {
			return nil, errSuperseded
		}
		if next, changes, err = f(v, t); err != nil {
			return nil, err
		}
		return append(changes, store.Transfers.Update(next)), nil
	})
	if err == nil {
		r.t = next
	}
	return err
}

// fail ends the transfer as failed. If the cause is that this manager has stopped leading, the write fails too, and the
// next leader continues the transfer.
func (r *run) fail(ctx context.Context, cause error) error {
	// Unseal the source first, or the tasks that start again after the write could not mount it.
	if r.t.Phase == cluster.TransferStopping && r.Store.View().Node(r.t.From).Up() {
		cancelCtx, cancel := context.WithTimeout(ctx, 10*time.Second)
		_, _ = r.call(cancelCtx, r.t.From, datacall.Request{Op: datacall.Cancel}) // if this fails, a chore repeats the cancellation
		cancel()
	}
	err := r.write(ctx, func(v store.View, t *cluster.Transfer) (*cluster.Transfer, []store.Change, error) {
		failed := t.Fail(cause.Error(), time.Now())
		failed.NoRoom = errors.As(cause, new(noRoom))
		return failed, v.ReleaseVolumes(t.Names(), t.ID), nil
	})
	if err == nil {
		r.Log.Warn("transfer of volumes has failed", "volumes", r.t.Names(), "err", cause)
	}
	return err
}

// call runs a step for all volumes on a node.
func (r *run) call(ctx context.Context, nodeID string, req datacall.Request) (datacall.Reply, error) {
	req.Transfer, req.Volumes, req.Suffix = r.t.ID, r.t.Volumes, suffix(r.t)
	return r.Nodes.Call(ctx, r.Store.View().Node(nodeID), req, nil, nil)
}

// prepare does all the steps that can be undone, and enters the phase Installing.
func (r *run) prepare(ctx context.Context) error {
	// After an election, wait until both nodes have reconnected or are known to be down.
	err := reconcile.Await(ctx, r.Store, func(v store.View) (bool, error) {
		settled := func(n *cluster.Node) bool { return n.Up() || n.Down() }
		source := cmp.Or(r.t.Copy, &cluster.TransferCopy{}).NodeID
		return settled(v.Node(r.t.From)) && settled(v.Node(r.t.To)) && settled(v.Node(source)), nil
	}, store.KindNode)
	for _, step := range []func(context.Context) error{r.undoEarlier, r.check, r.copy, r.awaitRelease, r.stopTasks, r.copyRest, r.commit} {
		if err == nil {
			err = step(ctx)
		}
	}
	return err
}

// undoEarlier lets the tasks run again if a former leader has stopped them, since comparing the copy with its source may
// take long. A move keeps what it has copied.
func (r *run) undoEarlier(ctx context.Context) error {
	if r.t.Phase != cluster.TransferStopping {
		return nil
	}
	op := datacall.Cancel
	if r.t.Source == cluster.FromNode {
		op = datacall.Unseal
	}
	for _, id := range r.nodes() {
		if _, err := r.call(ctx, id, datacall.Request{Op: op}); err != nil {
			return err
		}
	}
	return r.write(ctx, func(v store.View, t *cluster.Transfer) (*cluster.Transfer, []store.Change, error) {
		return t.In(cluster.TransferCopying, time.Now()), v.ReleaseVolumes(t.Names(), t.ID), nil
	})
}

// nodes returns the nodes that take part: To, and before it From if that is another node and is the source or up.
func (r *run) nodes() []string {
	if r.t.From != r.t.To && (r.t.Source == cluster.FromNode || r.Store.View().Node(r.t.From).Up()) {
		return []string{r.t.From, r.t.To}
	}
	return []string{r.t.To}
}

// check returns an error if something would keep the tasks from running on the node To, and pulls their images there.
// It runs before the tasks are stopped.
func (r *run) check(ctx context.Context) error {
	v := r.Store.View()
	if err := checkStillLost(v, r.t); err != nil {
		return err
	}
	for _, volume := range r.t.Volumes {
		switch o, c := v.LocalVolume(volume.Name), v.LocalVolume(volume.Name).CopyOn(r.t.To); {
		case o.Directory() != "" && r.t.Source == cluster.FromNode && !r.t.DirectoriesCopied:
			return fmt.Errorf("service %s writes to the directory %s of node %s, which skep does not move. Stop the service, copy the "+
				"directory, and run 'skep volume move --existing %s %s'", o.Replica.Service, o.Directory(), slot.NodeName(v, o, r.t.From),
				o.Name, slot.NodeName(v, o, r.t.To))
		case c == nil && r.t.Source == cluster.FromExisting && !r.t.Reinstalls():
			return fmt.Errorf("node %s has no volume %s", slot.NodeName(v, nil, r.t.To), volume.Name)
		case c == nil:
		case c.External:
			return fmt.Errorf("node %s has a volume %s with a plugin or mount options: choose another node", c.Hostname, volume.Name)
		case c.Labels[cluster.LabelStack] != "" && c.Labels[cluster.LabelStack] != volume.Labels[cluster.LabelStack] && r.t.From != r.t.To:
			return fmt.Errorf("node %s has a volume %s of another stack: choose another node", c.Hostname, volume.Name)
		}
	}
	// No pull is needed in advance if the tasks stay on their node, or if that node is not up.
	if r.t.From == r.t.To || !v.Node(r.t.From).Up() {
		return nil
	}
	for _, id := range r.t.Services {
		if s := v.Service(id); s != nil && s.Spec.TaskTemplate.ContainerSpec != nil {
			if _, err := r.Nodes.Call(ctx, v.Node(r.t.To), PullRequest(v, s), nil, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// PullRequest returns the request by which a node gets the image of a service, which must have a container.
func PullRequest(v store.View, s *cluster.Service) datacall.Request {
	req := datacall.Request{Op: datacall.Pull, Image: s.Spec.TaskTemplate.ContainerSpec.Image, Auth: s.RegistryAuth}
	if stack := v.SealedStackOf(s); stack != nil {
		req.Sealed = new(seal.ImageRights(v, stack))
		req.Sealed.Admitted = nil // the node does not need them
	}

	return req
}

// copy brings the data to the node while the tasks run.
func (r *run) copy(ctx context.Context) (err error) {
	switch r.t.Source {
	case cluster.FromNode:
		err = r.copyWhileRunning(ctx)
	case cluster.FromBackup:
		err = r.fetch(ctx)
	case cluster.FromVolumes:
		err = r.clone(ctx)
	case cluster.FromStandby:
		_, err = r.call(ctx, r.t.To, datacall.Request{Op: datacall.Claim, Standbys: standbysOf(r.t)})
	case cluster.FromEmpty:
		if err = r.verifyDump(ctx); err == nil {
			_, err = r.call(ctx, r.t.To, datacall.Request{Op: datacall.Empty})
		}
	case cluster.FromExisting:
		for _, op := range []datacall.Op{datacall.Empty, datacall.Prepare} {
			if _, empty := r.existing(); err == nil && len(empty) > 0 {
				_, err = r.Nodes.Call(ctx, r.Store.View().Node(r.t.To), datacall.Request{Op: op, Transfer: r.t.ID, Volumes: empty}, nil, nil)
			}
		}
	}
	return err
}

// existing divides the volumes into those that the node must have, under their present names, and those that begin empty.
func (r *run) existing() (present, empty []cluster.TransferVolume) {
	for _, volume := range r.t.Volumes {
		if volume.Original == "" && r.t.Reinstalls() {
			empty = append(empty, volume)
		} else {
			present = append(present, cluster.TransferVolume{Name: cmp.Or(volume.Original, volume.Name)})
		}
	}
	return present, empty
}

// changesNothing reports whether the transfer only confirms the copy that the tasks already use, so that they need not
// stop.
func (r *run) changesNothing() bool {
	return r.t.Source == cluster.FromExisting && r.t.From == r.t.To && !r.t.Reinstalls() && len(r.strays()) == 0
}

// strays returns the other nodes on which tasks run that must be with the volumes, and have copies of their own.
func (r *run) strays() (nodes []string) {
	v := r.Store.View()
	keeps := func(t *cluster.Task) bool {
		return t.Active() && t.MayBeAlive() && slices.ContainsFunc(slot.Uses(v, t), func(u slot.Use) bool {
			return r.t.Has(u.Name) && (u.Keep || u.Copy && r.t.Source != cluster.FromNode && u.Volume.Diverged)
		})
	}
	for _, n := range v.Nodes() {
		if n.ID != r.t.From && n.ID != r.t.To && slices.ContainsFunc(v.TasksOn(n.ID), keeps) {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

// awaitRelease reports that a staged transfer has its data, and waits until it may go on.
func (r *run) awaitRelease(ctx context.Context) error {
	if !r.t.Staged {
		return nil
	}

	err := r.write(ctx, func(_ store.View, t *cluster.Transfer) (*cluster.Transfer, []store.Change, error) {
		next := *t
		next.Fetched = true
		return &next, nil, nil
	})
	if err != nil {
		return err
	}

	return reconcile.Await(ctx, r.Store, func(v store.View) (bool, error) {
		t := store.Transfers.Get(v, r.t.ID)
		if t == nil || !t.Busy() {
			return false, errSuperseded
		}

		return !t.Staged, nil
	}, store.KindTransfer)
}

// stopTasks holds the volumes, and waits until their tasks have stopped.
func (r *run) stopTasks(ctx context.Context) error {
	if r.changesNothing() {
		return nil
	}
	hold := &cluster.Hold{By: r.t.ID, Nodes: []string{r.t.To}, Reason: "is being restored"}
	if r.t.From != "" {
		hold.Nodes = slices.Compact([]string{r.t.From, r.t.To})
	}
	hold.Nodes = append(hold.Nodes, r.strays()...)
	if r.t.Backup == "" && r.t.Source != cluster.FromStandby && r.t.Copy == nil {
		hold.Reason = "is being moved"
	}
	errHeld := errs.Unavailablef("held")
	for {
		err := r.write(ctx, func(v store.View, t *cluster.Transfer) (*cluster.Transfer, []store.Change, error) {
			changes, free := v.HoldVolumes(t.Names(), hold)
			if !free {
				return nil, nil, errHeld
			}
			return t.In(cluster.TransferStopping, time.Now()), changes, nil
		})
		if err == nil {
			break
		}
		if !errors.Is(err, errHeld) || !reconcile.Sleep(ctx, time.Second) { // a backup holds the volumes: wait for it
			return err
		}
	}
	return reconcile.Await(ctx, r.Store, func(v store.View) (bool, error) {
		return slot.Stopped(v, hold.Nodes, r.t.Names()), nil
	}, store.KindTask, store.KindNode)
}

// copyRest seals the old volumes, and completes the new ones on disk.
func (r *run) copyRest(ctx context.Context) error {
	if r.changesNothing() {
		return nil
	}
	for _, id := range r.nodes() {
		reason := "it is being replaced"
		if id != r.t.To {
			reason = "its data is moving or has moved to node " + slot.NodeName(r.Store.View(), nil, r.t.To)
		}
		if _, err := r.call(ctx, id, datacall.Request{Op: datacall.Seal, Reason: reason}); err != nil {
			return err
		}
	}
	switch r.t.Source {
	case cluster.FromExisting: // an earlier transfer may have deleted a volume before the seal
		present, _ := r.existing()
		reply, err := r.Nodes.Call(ctx, r.Store.View().Node(r.t.To), datacall.Request{Op: datacall.Sizes, Volumes: present}, nil, nil)
		if err == nil && len(reply.Sizes) < len(present) {
			err = fmt.Errorf("node %s has no %s any more", slot.NodeName(r.Store.View(), nil, r.t.To), slot.Volumes(r.t.Names()))
		}
		return err
	case cluster.FromStandby: // they stay standbys until they are installed, since a failure deletes the files of a transfer
		return nil
	case cluster.FromNode:
		if _, err := r.pass(ctx, true); err != nil {
			return err
		}
	}
	_, err := r.call(ctx, r.t.To, datacall.Request{Op: datacall.Prepare})
	return err
}

// commit makes the node the home of the volumes.
func (r *run) commit(ctx context.Context) error {
	return r.write(ctx, func(v store.View, t *cluster.Transfer) (*cluster.Transfer, []store.Change, error) {
		if err := checkStillLost(v, t); err != nil {
			return nil, nil, err
		}

		next, changes := t.In(cluster.TransferInstalling, time.Now()), settleEarlier(v, t)
		for _, volume := range t.Volumes {
			name := volume.Name
			o := v.EditVolume(name)
			if t.Source != cluster.FromNode && t.From != t.To { // a move keeps its source until the services are healthy; see awaitHealth
				next.Chores = slices.Concat(next.Chores, chores(v, cluster.ChoreSetAside, t.From, []string{name}))
			}
			// Also set aside the copy in use on a third node, and the one that a task has left behind on such a node.
			if t.Source != cluster.FromNode && o.Kept && o.Home != t.To && o.Home != t.From {
				next.Chores = slices.Concat(next.Chores, chores(v, cluster.ChoreSetAside, o.Home, []string{name}))
			}
			if t.Source != cluster.FromNode && o.Left != t.To && o.Left != t.From {
				next.Chores = slices.Concat(next.Chores, chores(v, cluster.ChoreSetAside, o.Left, []string{name}))
			}
			if t.Source != cluster.FromNode && cluster.IsCopy(name) && o.Kept {
				for _, c := range o.Rivals() {
					if c.NodeID != t.To && c.NodeID != t.From {
						next.Chores = slices.Concat(next.Chores, chores(v, cluster.ChoreSetAside, c.NodeID, []string{name}))
					}
				}
				o.Diverged = false
			}
			if o.Left == t.To || t.Source != cluster.FromNode { // the user has chosen the data that counts
				o.Left = ""
			}
			o.Home, o.Awaited = t.To, false
			noteLostWrites(v, t, o)
			noteCopy(t, o)
			changes = append(changes, identifyResult(v, t, volume, o)...)
			changes = append(changes, store.PutVolume(o))
		}
		return next, changes, nil
	})
}

// identifyResult gives o the ids of the data that a transfer puts in place. If that renames a volume, it returns the writes
// that free the former name.
func identifyResult(v store.View, t *cluster.Transfer, volume cluster.TransferVolume, o *cluster.LocalVolume) []store.Change {
	if o.Copy = t.ID; t.Source != cluster.FromNode || o.Left == "" {
		o.ID = volume.ID
	}
	if t.Source != cluster.FromExisting {
		return nil
	}
	if c := o.CopyOn(t.To); c != nil && !t.Reinstalls() {
		o.Copy = c.ID
	}
	former := v.EditVolume(volume.Original)
	if former.Home == "" {
		return nil
	}
	o.Kept = o.Kept || former.Kept
	giveUp(former)
	former.Replica, former.Service = nil, ""
	changes := []store.Change{store.PutVolume(former)}
	for _, x := range v.ReplicaVolumes("") { // the service under its new name inherits these too
		if x.AnchoredAt(former.Name) && x.Name != o.Name && x.Name != former.Name {
			anchored := *x
			anchored.Anchor = strings.Replace(x.Anchor, " "+former.Name+":", " "+o.Name+":", 1)
			changes = append(changes, store.PutVolume(&anchored))
		}
	}
	return changes
}

// settleEarlier returns the writes that keep earlier transfers of the volumes from touching the new data. A source that
// they still keep is set aside, since its services have never been healthy without it.
func settleEarlier(v store.View, t *cluster.Transfer) (changes []store.Change) {
	replaced := func(c cluster.Chore) bool { return c.NodeID == t.To && t.Has(c.Volume) && c.Op != cluster.ChoreCancel }
	for _, old := range store.Transfers.List(v) {
		if old.Busy() || !old.Has(t.Names()...) || old.Ended() && !slices.ContainsFunc(old.Chores, replaced) {
			continue
		}
		next := *old
		if !old.Ended() {
			next = *finish(old, cluster.ChoreSetAside, v, time.Now())
		}
		next.Chores = slices.DeleteFunc(slices.Clone(next.Chores), replaced)
		changes = append(changes, store.Transfers.Update(&next))
	}
	return changes
}

// install puts the volumes in place, and lets the tasks start. After an error it is called again.
func (r *run) install(ctx context.Context) error {
	op := datacall.Install
	if r.t.Reinstalls() {
		op = datacall.Reinstall
	} else if r.t.Source == cluster.FromExisting {
		op = datacall.Reuse
	}
	reply, err := r.call(ctx, r.t.To, datacall.Request{Op: op, Standbys: standbysOf(r.t)})
	if err == nil && op != datacall.Reuse {
		err = r.awaitReport(ctx)
	}
	if err != nil && err.Error() == r.t.Err { // already recorded
		return err
	}
	writeErr := r.write(ctx, func(v store.View, t *cluster.Transfer) (*cluster.Transfer, []store.Change, error) {
		if err != nil {
			next := *t
			next.Err = datacall.Clip(err.Error())
			return &next, nil, nil
		}
		next := t.In(cluster.TransferStarting, time.Now())
		// The names come from the node, so their number and form are checked.
		next.SetAside = slices.DeleteFunc(reply.SetAside[:min(len(reply.SetAside), len(t.Volumes))],
			func(name string) bool { return !cluster.ValidVolumeName(name) })
		return next, append(v.ReleaseVolumes(t.Names(), t.ID), requestLoad(v, t)...), nil
	})
	if err == nil && writeErr == nil {
		r.Log.Info("volumes are in place", "volumes", r.t.Names(), "source", r.t.Source, "node", r.t.To)
	}
	return errors.Join(err, writeErr)
}

// awaitReport waits until the node has reported the new volumes. A report from before the installation lacks them, and
// would count as their removal once the hold is released.
func (r *run) awaitReport(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, 30*time.Second, errors.New("the node has not reported the new volume"))
	defer cancel()
	return reconcile.Await(ctx, r.Store, func(v store.View) (bool, error) {
		return !slices.ContainsFunc(r.t.Names(), func(name string) bool {
			c := v.LocalVolume(name).CopyOn(r.t.To)
			return c == nil || c.ID != r.t.ID
		}), nil
	}, store.KindLocalVolume)
}

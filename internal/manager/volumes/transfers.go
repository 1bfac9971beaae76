package volumes

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
	"github.com/skep-dev/skep/internal/manager/volumes/moves"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Transfers lists the moves and restores of the last day, the oldest first.
func (a *API) Transfers(ctx context.Context) ([]skepapi.TransferStatus, error) {
	return calls.Ask(ctx, a.calls, "data.transfers", none{}, a.transfers)
}

func (a *API) transfers(context.Context, none) ([]skepapi.TransferStatus, error) {
	v, list := a.calls.Store.View(), []skepapi.TransferStatus{}
	byAge := func(a, b *cluster.Transfer) int { return a.CreatedAt.Compare(b.CreatedAt) }
	for _, t := range slices.SortedStableFunc(slices.Values(store.Transfers.List(v)), byAge) {
		list = append(list, a.status(v, t))
	}
	return list, nil
}

func (a *API) status(v store.View, t *cluster.Transfer) skepapi.TransferStatus {
	o := v.LocalVolume(t.Volumes[0].Name)
	s := skepapi.TransferStatus{
		ID: t.ID, Source: t.Source, Volumes: t.Volumes, Backup: t.Backup, FromID: t.From, From: slot.NodeName(v, o, t.From), To: slot.NodeName(v, o, t.To),
		Automatic: t.Automatic, Phase: t.Phase, Err: t.Err, SetAside: t.SetAside,
	}
	if v.Node(t.From) == nil && t.Source != cluster.FromNode { // nothing is set aside on a node that was removed
		s.From = ""
	}
	s.Copied, s.Total = a.Progress(t.ID)
	return s
}

type moveReq struct {
	skepapi.MoveRequest
	Volume string
	Rights *cluster.ClientRights
}

// Move begins to move a volume, with the others that its tasks need. A move to the node that has the volume ends one
// that is snapshoting.
func (a *API) Move(ctx context.Context, volume string, req skepapi.MoveRequest, rights *cluster.ClientRights) (skepapi.TransferStatus, error) {
	return calls.Ask(ctx, a.calls, "data.move", moveReq{req, volume, rights}, a.move)
}

func (a *API) move(ctx context.Context, r moveReq) (status skepapi.TransferStatus, err error) {
	if r.Name != "" && (r.Node != "" || r.Source != "") {
		return status, errs.Invalidf("a volume that is renamed stays on its node, with its data")
	}
	r.Source = cmp.Or(r.Source, cluster.FromNode)
	if r.Source != cluster.FromNode && r.Source != cluster.FromEmpty && r.Source != cluster.FromExisting {
		return status, errs.Invalidf("the source of a move is %s, %s or %s", cluster.FromNode, cluster.FromEmpty, cluster.FromExisting)
	}
	err = a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		t, err := planMove(v, r)
		if err != nil {
			return nil, err
		}
		if t.Source == cluster.FromNode {
			t.Prefer = a.Standbys.NodeWith(r.Volume)
		}
		if status = a.status(v, t); t.Source != cluster.FromNode || t.From != t.To {
			return begin(v, t, r.Rights)
		}
		// The move is to the node that has the volume: cancel a user's move that is snapshoting.
		if err := checkRights(v, t, r.Rights); err != nil {
			return nil, err
		}
		for _, old := range store.Transfers.List(v) {
			if old.Has(r.Volume) && old.Source == cluster.FromNode && old.Phase == cluster.TransferCopying && !old.Automatic {
				if err := checkRights(v, old, r.Rights); err != nil {
					return nil, err
				}
				status = a.status(v, old.In(cluster.TransferDone, time.Now()))
				status.To = status.From
				return []store.Change{store.Transfers.Update(old.Fail("it was cancelled", time.Now()))}, nil
			}
		}
		return nil, errs.Conflictf("volume %s is on node %s already", r.Volume, status.To)
	})
	return status, err
}

// planMove returns the transfer for a request.
func planMove(v store.View, r moveReq) (*cluster.Transfer, error) {
	o := v.LocalVolume(r.Volume)
	isOwn := func(c cluster.VolumeCopy) bool { return mayHandle(v, r.Rights, r.Volume, c.Labels) }
	// The client must have rights to one of the copies, or to the name if there is no copy.
	if o == nil || !slices.ContainsFunc(o.Copies, isOwn) && (len(o.Copies) > 0 || !mayHandle(v, r.Rights, r.Volume, nil)) {
		return nil, errs.NotFoundf("no node has a volume %.255s; see 'skep volume ls --nodes'", r.Volume)
	}
	if o.External() {
		return nil, errs.Invalidf("volume %s has a plugin or mount options, so its data is on no node's disk", o.Name)
	}
	if r.Name != "" {
		return planRename(v, o, r)
	}
	suffix := ""
	if at := strings.LastIndex(o.Name, cluster.AsideMark); at > 0 && r.Source == cluster.FromExisting { // restores a copy that was set aside
		o, suffix = v.EditVolume(o.Name[:at]), o.Name[at:]
	}
	together := moves.Together
	if r.Source == cluster.FromNode {
		together = moves.WithGroups
	}
	t := together(v, withVolumes(v), slot.Home(v, o), []string{o.Name})
	t.ID, t.Source = ident.New(), r.Source
	if r.Node != "" || r.Source == cluster.FromExisting {
		n, err := findNode(v, r.Node)
		if err != nil {
			return nil, err
		}
		t.To = n.ID
	}
	isDirectory := func(x cluster.TransferVolume) bool { return v.LocalVolume(x.Name).Directory() != "" }
	switch from := v.Node(t.From); {
	// The user has put the directory on the node. The volumes of its tasks follow, if they can.
	case o.Directory() != "" && r.Source != cluster.FromNode && t.To != t.From && !from.Down() && !o.Missing():
		t.Source, t.DirectoriesCopied = cluster.FromNode, true
	case o.Directory() != "" && r.Source != cluster.FromNode:
		t.Source, t.Volumes = cluster.FromEmpty, slices.DeleteFunc(t.Volumes, func(x cluster.TransferVolume) bool { return !isDirectory(x) })
	case r.Source == cluster.FromExisting:
		t.Volumes = slices.DeleteFunc(t.Volumes, isDirectory)
		if err := chooseExisting(v, t, o, suffix); err != nil {
			return nil, err
		}
	case r.Source == cluster.FromEmpty:
		// The other volumes of its tasks are intact if only this one is missing on a node that is up.
		t.Volumes = slices.DeleteFunc(t.Volumes, func(x cluster.TransferVolume) bool { return o.Missing() && !from.Down() && x.Name != o.Name })
		for i := range t.Volumes {
			t.Volumes[i].ID = ""
		}
	case o.Missing():
		return nil, errs.Conflictf("volume %s cannot be moved: %s", o.Name, slot.MissingReason(v, o, v.LastBackup(o.Name)))
	case t.From == "":
		return nil, errs.Conflictf("%d nodes have a volume %s, each with its own data: choose the one that counts with "+
			"'skep volume move --existing %[2]s NODE'", len(o.Copies), o.Name)
	case from.Down():
		return nil, errs.Conflictf("volume %s is on node %s, which is lost. Bring it back, run 'skep node recover %[2]s', "+
			"or start empty with 'skep volume move --empty %[1]s NODE'", o.Name, slot.NodeName(v, o, t.From))
	}
	return t.In(cluster.TransferRequested, time.Now()), nil
}

// chooseExisting makes a transfer use the copies that its node has under the volumes' names with a suffix. o is the volume
// that the user has named.
func chooseExisting(v store.View, t *cluster.Transfer, o *cluster.LocalVolume, suffix string) error {
	t.Volumes = slices.DeleteFunc(t.Volumes, func(x cluster.TransferVolume) bool { // a restore may have replaced only some volumes
		return suffix != "" && t.From == t.To && x.Name != o.Name && v.LocalVolume(x.Name+suffix).CopyOn(t.To) == nil
	})
	for i := range t.Volumes {
		volume := &t.Volumes[i]
		source := v.LocalVolume(volume.Name + suffix)
		c := source.CopyOn(t.To)
		if volume.ID = source.IDOn(t.To); c == nil && suffix != "" && volume.Name != o.Name {
			if err := checkMayStartEmpty(v, t, volume.Name, suffix); err != nil {
				return err
			}
			continue
		}
		if c == nil || c.External {
			return errs.NotFoundf("node %s has no volume %s", slot.NodeName(v, o, t.To), volume.Name+suffix)
		}
		if volume.Labels = c.Labels; suffix != "" {
			volume.Original = volume.Name + suffix
		}
	}
	return nil
}

// checkMayStartEmpty is called for a volume that would start empty, because t.To has no set-aside copy with the suffix. It
// returns an error if the volume has data on t.From that could be moved instead. Data from the restore that the suffix
// belongs to does not count, since the volume was empty before that restore.
func checkMayStartEmpty(v store.View, t *cluster.Transfer, name, suffix string) error {
	o := v.LocalVolume(name)
	c := o.CopyOn(t.From)
	if c == nil || c.Empty || v.Node(t.From).Down() || moves.IsSuffixOf(suffix, c.ID) {
		return nil
	}
	return errs.Conflictf("volume %s would start empty, because node %s has no copy of it from that time. To keep its data, run "+
		"'skep volume move %[1]s %[2]s' first, and then repeat this command", name, slot.NodeName(v, o, t.To))
}

// planRename returns the transfer that gives a volume another name. A volume of that name is set aside.
func planRename(v store.View, o *cluster.LocalVolume, r moveReq) (*cluster.Transfer, error) {
	home, replaced := slot.Home(v, o), v.LocalVolume(r.Name)
	c, n := o.CopyOn(home), v.Node(home)
	switch nameErr := checkNewName(v, r.Rights, nil, r.Name); {
	case !cluster.ValidVolumeName(r.Name) || r.Name == o.Name || strings.Contains(r.Name, cluster.AsideMark):
		return nil, errs.Invalidf("%.255q is no valid new name of the volume", r.Name)
	case c == nil || o.Missing() || o.Directory() != "" || !n.Up():
		return nil, errs.Conflictf("volume %s must be on one node that is up; see 'skep volume ls --nodes'", o.Name)
	case nameErr != nil && replaced == nil:
		return nil, nameErr
	case isUsed(v, o.Name):
		return nil, errs.Conflictf("a service uses volume %s: remove it, or scale it to 0", o.Name)
	case slices.ContainsFunc(store.Transfers.List(v), func(t *cluster.Transfer) bool { return !t.Ended() && t.Needs(o.Name) }):
		return nil, errs.Conflictf("a move or restore of volume %s is under way", o.Name)
	}
	if err := checkRights(v, &cluster.Transfer{Volumes: []cluster.TransferVolume{{Name: o.Name, Labels: c.Labels}}}, r.Rights); err != nil {
		return nil, err
	}
	t := moves.Together(v, withVolumes(v), slot.Home(v, replaced), []string{r.Name})
	volume := cluster.TransferVolume{Name: r.Name, ID: o.IDOn(home), Original: o.Name, Labels: maps.Clone(c.Labels)}
	// The volume belongs to the stack whose volume it replaces, or else to that of its name.
	if old := replaced.CopyOn(t.From); old != nil {
		volume.Labels = old.Labels
	} else if cluster.StackOf(r.Name, c.Labels[cluster.LabelStack]) == "" {
		delete(volume.Labels, cluster.LabelStack)
	}
	volume.Labels = labelsAcrossSeals(v.Seals(), r.Name, volume.Labels)
	t.ID, t.Source, t.To, t.Volumes = ident.New(), cluster.FromExisting, home, []cluster.TransferVolume{volume}
	return t.In(cluster.TransferRequested, time.Now()), nil
}

// begin returns the writes that add a transfer, if the client may touch its volumes and no other transfer has them.
func begin(v store.View, t *cluster.Transfer, rights *cluster.ClientRights) (changes []store.Change, err error) {
	if v.Recovery() != nil {
		return nil, errRecovering
	}
	if err := cmp.Or(checkRights(v, t, rights), checkShare(v, t, rights)); err != nil {
		return nil, err
	}
	awaitedNames := map[string]bool{}
	for _, old := range store.Transfers.List(v) {
		if !old.Busy() || !old.Has(t.Names()...) || slices.Contains(t.After, old.ID) {
			continue
		}
		if err := checkRights(v, old, rights); err != nil {
			return nil, err
		}
		switch stuck := old.Phase == cluster.TransferInstalling && (v.Node(old.To).Down() || old.Err != ""); {
		// A stuck transfer gives way to any other that does not copy from a node, and an automatic one to any other
		// before it has begun.
		case stuck && t.Source != cluster.FromNode:
			changes = append(changes, store.Transfers.Update(abandon(old, t)))
			for _, name := range old.Names() {
				awaitedNames[name] = true
			}
		case old.Phase == cluster.TransferRequested && old.Automatic:
			changes = append(changes, store.Transfers.Delete(old))
		default:
			return nil, errs.Conflictf("a move or restore of %s is under way (%s)", slot.Volumes(old.Names()), old.Phase)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(awaitedNames)) { // their home may have no data, so tasks wait even if t fails
		o := v.EditVolume(name)
		o.Awaited = true
		changes = append(changes, store.PutVolume(o))
	}
	return append(append(changes, backup.CancelLoads(v, t)...), store.Transfers.Create(t)), nil
}

// abandon returns old, a transfer that cannot install its volumes, as failed. The copies that it has installed are set
// aside, unless next chooses them as the existing data. Its source stays sealed unless it is chosen again.
func abandon(old, next *cluster.Transfer) *cluster.Transfer {
	failure := old.Fail("its node has not put the data in place, and another transfer has replaced it", time.Now())
	failure.Chores = slices.Clone(old.Chores)
	for _, name := range old.Names() {
		if next.Source != cluster.FromExisting || next.To != old.To {
			failure.Chores = append(failure.Chores, cluster.Chore{NodeID: old.To, Op: cluster.ChoreSetAside, Volume: name, Copy: old.ID})
		}
	}
	return failure
}

type restoreReq struct {
	skepapi.RestoreRequest
	Backup string
	Rights *cluster.ClientRights
}

// Restore begins to restore the volumes of a backup, or to load a dump into empty ones.
func (a *API) Restore(ctx context.Context, id string, req skepapi.RestoreRequest, rights *cluster.ClientRights) (skepapi.TransferStatus, error) {
	return calls.Ask(ctx, a.calls, "backup.restore", restoreReq{req, id, rights}, a.restore)
}

func (a *API) restore(ctx context.Context, r restoreReq) (status skepapi.TransferStatus, err error) {
	err = a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		t, err := planRestore(v, r)
		if err != nil {
			return nil, err
		}
		status = a.status(v, t)
		return begin(v, t, r.Rights)
	})
	return status, err
}

// planRestore returns the transfer for a request.
func planRestore(v store.View, r restoreReq) (*cluster.Transfer, error) {
	b, err := findBackup(v, r.Backup, r.Rights)
	if err != nil {
		return nil, err
	}
	t := &cluster.Transfer{ID: ident.New(), Source: cluster.FromBackup, Backup: b.ID, Prefer: b.Node}
	for _, volume := range b.Volumes {
		if volume.Original = volume.Name; r.Volume != "" && r.Volume != volume.Name {
			continue
		}
		if !mayHandle(v, r.Rights, volume.Name, volume.Labels) {
			return nil, errs.Deniedf("the backup has the volume %s, which is not the client's. An admin can restore it instead", volume.Name)
		}
		t.Volumes = append(t.Volumes, volume)
	}
	if r.As == "" {
		for i, volume := range t.Volumes {
			t.Volumes[i] = presentVolume(v, b, volume)
		}
	}
	if r.Node != "" {
		n, err := findNode(v, r.Node)
		if err != nil {
			return nil, err
		}
		t.To = n.ID
	}
	if b.Local() {
		t.To = cmp.Or(t.To, b.NodeID)
	}
	switch nameErr := checkNewName(v, r.Rights, b.Labels, r.As); {
	case b.Local() && (t.To != b.NodeID || v.Node(b.NodeID).Down()):
		return nil, errs.Conflictf("backup %.12s is a restore point on the disk of node %s, and can be restored only there", b.ID, b.Node)
	case b.Kind == cluster.BackupDump:
		err := planLoad(v, b, t, r)
		return t.In(cluster.TransferRequested, time.Now()), err
	case len(t.Volumes) == 0:
		return nil, errs.NotFoundf("the backup has no volume %.255s", r.Volume)
	case r.As == "":
		err := planInPlace(v, b, t)
		return t.In(cluster.TransferRequested, time.Now()), err
	case len(t.Volumes) > 1:
		return nil, errs.Invalidf("the backup has the %s: choose one with --volume", slot.Volumes(t.Names()))
	case !cluster.ValidVolumeName(r.As):
		return nil, errs.Invalidf("%.255q is no valid name of a volume", r.As)
	case nameErr != nil:
		return nil, nameErr
	case v.LocalVolume(r.As) != nil:
		return nil, errs.Conflictf("the swarm has a volume %s already. To replace it, restore under another name, and then run "+
			"'skep volume rename NAME %[1]s'", r.As)
	}
	restored := &t.Volumes[0]
	restored.Name, restored.ID, restored.Labels = r.As, "", labelsAcrossSeals(v.Seals(), r.As, restored.Labels)
	return t.In(cluster.TransferRequested, time.Now()), nil
}

// labelsAcrossSeals returns the labels of a volume that gets a new name. If that takes it into or out of a sealed stack, it
// loses its former owner.
func labelsAcrossSeals(seals cluster.Seals, name string, old map[string]string) map[string]string {
	from, to := old[cluster.LabelStack], seals.OwnerOf(name)
	if from == to || to == "" && seals[from] == nil {
		return old
	}
	all := maps.Collect(maps.All(old))
	delete(all, labels.Author)
	if all[cluster.LabelStack] = to; to == "" {
		delete(all, cluster.LabelStack)
	}
	return all
}

// presentVolume returns a volume of a backup with the name under which it is restored in place: that of the volume with its
// id, or else that of the replica's volume at its path, or else its own.
func presentVolume(v store.View, b *cluster.Backup, volume cluster.TransferVolume) cluster.TransferVolume {
	all := store.LocalVolumes.List(v)
	i := slices.IndexFunc(all, func(o *cluster.LocalVolume) bool { return o.ID != "" && o.ID == volume.ID })
	if i < 0 {
		i = slices.IndexFunc(all, func(o *cluster.LocalVolume) bool {
			r := o.Replica
			return r != nil && r.Directory == "" && r.Service == b.Service && strconv.Itoa(r.Slot) == b.Slot && r.Target == volume.Target
		})
	}
	if i >= 0 && all[i].Name != volume.Name {
		volume.Name = all[i].Name
		if c := all[i].CopyOn(all[i].Home); c != nil {
			volume.Labels = c.Labels
		}
	}
	if volume.ID == "" { // the backup is older than ids
		volume.ID = v.EditVolume(volume.Name).ID
	}
	return volume
}

// perNode reports whether the replicas of a service have different volumes of one name, each on its node.
func perNode(v store.View, service, name string) bool {
	s := v.ServiceByName(service)
	return s != nil && slices.ContainsFunc(v.TasksOf(s.ID), func(t *cluster.Task) bool {
		return slices.ContainsFunc(slot.Uses(v, t), func(u slot.Use) bool { return u.Name == name && !u.Own && !u.Keep })
	})
}

// planInPlace makes a restore replace the volumes that tasks use. It stays on their node, unless that is lost or the user
// has named another.
func planInPlace(v store.View, b *cluster.Backup, t *cluster.Transfer) error {
	joinSurvivors(v, t)
	o := v.LocalVolume(t.Volumes[0].Name)
	// Replace the copy on the backup's node if the volume has no home, or if each node has its own data.
	if t.From = slot.Home(v, o); o.CopyOn(b.NodeID) != nil && (t.From == "" || perNode(v, b.Service, o.Name)) {
		t.From = b.NodeID
	}
	together := moves.Together(v, withVolumes(v), t.From, t.Names())
	if t.Services = together.Services; t.To == "" && !v.Node(t.From).Down() {
		t.To = t.From
	}
	if t.To != t.From && !v.Node(t.From).Down() && len(together.Volumes) > len(t.Volumes) {
		return errs.Conflictf("the %s must stay together: restore in place, then use 'skep volume move'", slot.Volumes(together.Names()))
	}
	return nil
}

// joinSurvivors limits a restore to what a lost node had, if its tasks have other kept volumes on a node that is up, and
// sends it there. That is so after the restore of another service with which they share a volume.
func joinSurvivors(v store.View, t *cluster.Transfer) {
	survives := func(o *cluster.LocalVolume) bool {
		return o != nil && o.Kept && !o.Missing() && !o.Awaited && !v.Node(o.Home).Down()
	}
	lost := slices.DeleteFunc(slices.Clone(t.Volumes), func(x cluster.TransferVolume) bool { return survives(v.LocalVolume(x.Name)) })
	if len(lost) == 0 || !v.Node(slot.Home(v, v.LocalVolume(lost[0].Name))).Down() || v.EditVolume(lost[0].Name).Home == "" {
		return
	}
	for _, s := range slot.WithReplicaVolumes(v, withVolumes(v)) {
		for _, task := range v.TasksOf(s.ID) {
			uses := slot.Uses(v, task)
			i := slices.IndexFunc(uses, func(u slot.Use) bool { return u.Keep && survives(u.Volume) })
			if i >= 0 && task.Active() && slot.UsesAny(v, task, lost[0].Name) {
				t.Volumes, t.To = lost, cmp.Or(t.To, uses[i].Volume.Home)
				return
			}
		}
	}
}

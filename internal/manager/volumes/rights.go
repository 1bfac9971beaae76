package volumes

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// The clients of a sealed stack can have maxSealedBusy moves and restores under way, and maxSealedTransfers in a day.
const maxSealedBusy, maxSealedTransfers = 4, 200

// mayHandle reports whether a client may move, restore or remove a volume.
func mayHandle(v store.View, rights *cluster.ClientRights, name string, volumeLabels map[string]string) bool {
	return rights == nil || confine.MayHandle(rights, name, volumeLabels, v.Seals(), v.Stacks)
}

// checkRights returns an error unless a client may touch the volumes of a transfer on all nodes.
func checkRights(v store.View, t *cluster.Transfer, rights *cluster.ClientRights) error {
	for _, volume := range t.Volumes {
		foreign := func(c cluster.VolumeCopy) bool { return !mayHandle(v, rights, volume.Name, c.Labels) }
		if !mayHandle(v, rights, volume.Name, volume.Labels) || slices.ContainsFunc(v.EditVolume(volume.Name).Copies, foreign) {
			return errs.Deniedf("this also concerns the volume %s, which is not the client's on all nodes. An admin can do it instead", volume.Name)
		}
	}
	return nil
}

// checkNewName returns an error unless a name for a new volume can only be the client's. serviceLabels are those of the
// service that the data is from, or nil.
func checkNewName(v store.View, rights *cluster.ClientRights, serviceLabels map[string]string, name string) error {
	if rights == nil || !rights.Scoped() {
		return nil
	}
	seals := v.Seals()
	switch owner := seals.OwnerOf(name); {
	case owner != "" && slices.Contains(rights.Stacks, owner):
		return nil
	case owner != "" || rights.Confined:
		return errs.Deniedf("the new name must begin with the client's stack and _")
	case !(&cluster.ClientRights{Stacks: rights.Spaces(serviceLabels)}).OwnsUnambiguousName(name):
		return errs.Deniedf("the new name must be STACK_NAME, with the client's stack and no further _")
	}
	return nil
}

// checkShare returns an error if the client of a sealed stack cannot have a further transfer. One that next may replace
// does not count as busy.
func checkShare(v store.View, next *cluster.Transfer, rights *cluster.ClientRights) error {
	seals := v.Seals()
	if rights == nil || !rights.Confined {
		return nil
	}
	isOwn := func(x cluster.TransferVolume) bool {
		return slices.Contains(rights.Stacks, confine.SealOfVolume(seals, x.Name, x.Labels))
	}
	busy, all := 0, 0
	for _, t := range store.Transfers.List(v) {
		if t.Automatic || !slices.ContainsFunc(t.Volumes, isOwn) {
			continue
		}
		if all++; t.Busy() && !t.Has(next.Names()...) {
			busy++
		}
	}
	if busy >= maxSealedBusy {
		return errs.Conflictf("a sealed stack can have %d moves and restores at a time: wait until one has ended", maxSealedBusy)
	} else if all >= maxSealedTransfers {
		return errs.Conflictf("a sealed stack can have %d moves and restores a day. An admin can do this instead", maxSealedTransfers)
	}
	return nil
}

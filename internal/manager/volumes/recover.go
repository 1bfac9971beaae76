package volumes

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/services/schedule"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
	"github.com/skep-dev/skep/internal/manager/volumes/moves"
	"github.com/skep-dev/skep/internal/manager/volumes/standby"
	"github.com/skep-dev/skep/internal/skepapi"
)

// recoveries answers the calls about lost nodes.
type recoveries struct{ api *API }

// Losses says for all kept volumes what the loss of their node would cost now.
func (a *API) Losses(ctx context.Context) ([]skepapi.Loss, error) {
	return calls.Ask(ctx, a.calls, "data.losses", none{}, recoveries{a}.losses)
}

func (r recoveries) losses(ctx context.Context, _ none) ([]skepapi.Loss, error) {
	options, err := r.api.Standbys.Options(ctx)
	if err != nil && !errors.Is(err, standby.ErrIncomplete) { // a standby on a node that does not answer is of no use now
		return nil, err
	}

	all := []skepapi.Loss{}
	for _, o := range options {
		all = append(all, o.Loss)
	}

	return all, nil
}

type recoverReq struct {
	skepapi.RecoverRequest
	Node string
}

// RecoverNode begins to bring back the lost volumes of a node from their newest copies. The node may have been removed.
func (a *API) RecoverNode(ctx context.Context, node string, req skepapi.RecoverRequest) (skepapi.NodeRecovery, error) {
	return calls.Ask(ctx, a.calls, "data.recover", recoverReq{req, node}, recoveries{a}.recoverNode)
}

func (r recoveries) recoverNode(ctx context.Context, req recoverReq) (answer skepapi.NodeRecovery, err error) {
	options, err := r.api.Standbys.Options(ctx)
	if err != nil {
		return answer, err
	}

	v := r.api.calls.Store.View()
	if options, err = lostOn(v, req.Node, options); err != nil {
		return answer, err
	}

	transfers, _, err := planRecovery(v, options)
	if err != nil {
		return answer, err
	}
	for _, o := range options {
		answer.Losses = append(answer.Losses, o.Loss)
	}
	if req.DryRun || len(transfers) == 0 {
		return answer, nil
	}
	if oldest := answer.Oldest(); oldest.Before(req.NotBefore) {
		return answer, errs.Conflictf("nothing was changed, since a newer copy has just become unavailable: the oldest is now of %s",
			oldest.UTC().Format(cluster.BackupTime))
	}

	if transfers, err = r.begin(ctx, options); err != nil {
		return answer, err
	}
	for _, t := range transfers {
		answer.Transfers = append(answer.Transfers, r.api.status(v, t))
	}

	return answer, nil
}

// StandbyRules returns the rules for the loop of an API's Config.Standbys.
func StandbyRules(a *API) standby.Rules {
	return standby.Rules{
		Suits: schedule.Suits, Pull: moves.PullRequest, BackupsOf: backup.OfService, Request: backup.Request,
		Recover: func(ctx context.Context, options []standby.Option) error {
			_, err := recoveries{a}.begin(ctx, options)
			return err
		},
	}
}

func (r recoveries) begin(ctx context.Context, options []standby.Option) (transfers []*cluster.Transfer, err error) {
	err = r.api.calls.Edit(ctx, func(v store.View) (changes []store.Change, err error) {
		if transfers, changes, err = planRecovery(v, options); err == nil && len(changes) == 0 {
			return nil, errWaiting
		}
		return changes, err
	})
	if errors.Is(err, errWaiting) {
		err = nil
	}

	return transfers, err
}

// lostOn returns the options of the lost volumes of a node, or an error if it has none. A host name also stands for the
// nodes that were removed, or whose host has joined again.
func lostOn(v store.View, ref string, all []standby.Option) ([]standby.Option, error) {
	n, err := findNode(v, ref)
	lost := slices.DeleteFunc(all, func(o standby.Option) bool {
		isNamed := o.NodeID == ref || o.Node == ref || n != nil && o.NodeID == n.ID
		return !o.Lost || !isNamed
	})

	switch {
	case len(lost) > 0:
		return lost, nil
	case err != nil:
		return nil, err
	case n.Down():
		return nil, errs.Conflictf("no service waits for a volume on node %s: it had none, or they have been recovered", n.Hostname())
	}

	return nil, errs.Conflictf("node %s is not down, and has its data. To move its services with all their writes, run "+
		"'skep node update --availability drain %[1]s'", n.Hostname())
}

// planRecovery returns the transfers that recover sets, and the writes that begin those which are not under way. An option
// that cannot be used loses its source, and gets the reason.
func planRecovery(v store.View, options []standby.Option) (transfers []*cluster.Transfer, changes []store.Change, _ error) {
	first := map[*standby.Unit]*cluster.Transfer{} // the others of a unit follow it to its node

	for _, source := range []cluster.TransferSource{cluster.FromStandby, cluster.FromBackup} {
		for i := range options {
			o := &options[i]
			if o.Source != source {
				continue
			}
			if underWay := recoveriesOf(v, o.Volumes); len(underWay) > 0 {
				transfers = append(transfers, underWay...)
				continue
			}

			planned, err := transfersOf(v, o)
			if err != nil {
				o.Source, o.Reason = "", err.Error()
				continue
			}

			for _, t := range planned {
				if leader := first[o.Set.Unit]; leader == nil {
					first[o.Set.Unit] = t
				} else if t.To == "" {
					t.After = []string{leader.ID}
				}

				writes, err := begin(v, t, nil)
				if err != nil {
					return nil, nil, err
				}
				transfers, changes = append(transfers, t), append(changes, writes...)
			}
		}
	}

	return transfers, changes, nil
}

// recoveriesOf returns the recoveries of volumes that are under way.
func recoveriesOf(v store.View, names []string) []*cluster.Transfer {
	return slices.DeleteFunc(slices.Clone(store.Transfers.List(v)), func(t *cluster.Transfer) bool {
		return !t.Busy() || t.Recovers.IsZero() || !t.Has(names...)
	})
}

// transfersOf returns the transfers that recover a set: one from its standby, or one for each backup.
func transfersOf(v store.View, o *standby.Option) (all []*cluster.Transfer, _ error) {
	copies := map[string]string{}
	fromStandby := &cluster.Transfer{ID: ident.New(), Source: cluster.FromStandby, From: o.NodeID, To: o.Holder, Services: o.ServiceIDs}
	for _, x := range o.Set.Standbys() {
		if now := v.EditVolume(x.Name); now.Copy != x.Copy {
			return nil, errs.Conflictf("volume %s has just got other data", x.Name)
		}
		copies[x.Name], fromStandby.Volumes = x.Copy, append(fromStandby.Volumes, x.TransferVolume)
	}

	if o.Source == cluster.FromStandby {
		all = append(all, fromStandby.In(cluster.TransferRequested, time.Now()))
	}
	for _, name := range o.Volumes {
		b := o.Backups[name]
		if b == nil || slices.ContainsFunc(all, func(t *cluster.Transfer) bool { return t.Backup == b.ID }) {
			continue
		}

		t, err := planRestore(v, restoreReq{Backup: b.ID})
		if err != nil {
			return nil, err
		}
		t.Volumes = slices.DeleteFunc(t.Volumes, func(x cluster.TransferVolume) bool { return o.Backups[x.Name] != b })
		if len(t.Volumes) == 0 {
			return nil, errs.Conflictf("backup %.12s does not fit volume %s any more", b.ID, name)
		}
		all = append(all, t)
	}

	for _, t := range all {
		t.Recovers, t.LostCopies = o.At, copies
	}

	return all, nil
}

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/reconcile"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// run is one run on the leader. It writes its results to b.
type run struct {
	*Loop
	b      cluster.Backup
	target *cluster.BackupTarget
	repo   *restic.Repo
}

func (r *run) do(ctx context.Context) (err error) {
	if r.target == nil {
		return errors.New("its target has been removed")
	}
	if r.target.ReadOnly && r.b.Kind != cluster.BackupCheck {
		return errors.New("its target is read-only")
	}
	defer func() {
		if err != nil {
			r.keys.Delete(r.target.ID + r.b.Repository)
		}
	}()
	if r.repo, err = r.open(ctx, r.target, r.b.Repository); err != nil {
		return err
	}
	switch r.b.Kind {
	case cluster.BackupVolumes, cluster.BackupDump:
		return r.backUpService(ctx)
	case cluster.BackupSwarm:
		return r.backUpSwarm(ctx)
	case cluster.BackupCheck:
		return r.check(ctx)
	case cluster.BackupPrune:
		return r.prune(ctx)
	}
	return fmt.Errorf("runs of the kind %q need a newer skep on the leader", r.b.Kind)
}

// tags returns the tags of the snapshot of a run. Snapshots with equal tags form one series for retention and for
// incremental backups.
func tags(v store.View, b *cluster.Backup) []string {
	all := []string{"swarm=" + v.Cluster().ID, "kind=" + string(b.Kind)}
	if b.OfService() {
		all = append(all, "service="+b.Service, "slot="+strings.ReplaceAll(b.Slot, ",", "_"))
	}
	for _, volume := range b.Volumes {
		all = append(all, "volume="+volume.Name)
	}
	if b.Image != "" {
		all = append(all, "image="+b.Image)
	}
	return all
}

// call runs a step on the node of the backup.
func (r *run) call(ctx context.Context, req datacall.Request) (datacall.Reply, error) {
	req.Backup, req.Volumes = r.b.ID, r.b.Volumes
	reply, err := r.Nodes.Call(ctx, r.Store.View().Node(r.b.NodeID), req, nil, nil)
	if err != nil && reply.Code != 0 {
		err = &restic.Error{Code: reply.Code, Text: err.Error()}
	}
	return reply, err
}

var snapshotID = regexp.MustCompile(`^[0-9a-f]{64}$`)

func (r *run) backUpService(ctx context.Context) (err error) {
	v := r.Store.View()
	s, n := v.ServiceByName(r.b.Service), v.Node(r.b.NodeID)
	switch {
	case s == nil || cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels) != r.b.Repository:
		return errors.New("the service has been removed")
	case r.b.NodeID == "" && r.b.Kind == cluster.BackupDump:
		return errNoTask
	case r.b.Kind == cluster.BackupVolumes && len(r.b.Volumes) == 0:
		return errors.New("no node has a volume that belongs to the service")
	case n.Down():
		return fmt.Errorf("node %s is down", cmp.Or(r.b.Node, r.b.NodeID))
	case n.SupportedFormat < store.FormatFifth:
		return fmt.Errorf("node %s runs an older skep", r.b.Node)
	}
	o := s.Options()
	if err := r.checkData(v, s, o); err != nil {
		return err
	}
	req := datacall.Request{Op: datacall.Upload, Repository: r.repo.Repository, Tags: tags(v, &r.b)}
	if r.b.Kind == cluster.BackupDump {
		req.Op, req.Command = datacall.Dump, o.BackupCommand
		req.Container, err = r.container(v, s)
	} else {
		err = r.makeStillCopy(ctx, o)
	}
	if err != nil {
		return err
	}
	return r.withLockRetry(ctx, func() error {
		reply, err := r.call(ctx, req)
		if err == nil && !snapshotID.MatchString(reply.Snapshot) {
			return fmt.Errorf("node %s has named no snapshot", r.b.Node)
		}
		if r.b.Output = datacall.Clip(reply.Output); err == nil {
			r.b.Snapshot, r.b.Size, r.b.Added = reply.Snapshot, reply.Size, reply.Changed
		}
		return err
	})
}

// checkData returns an error if the replica has started without its data. Retention would otherwise replace the
// backups of the real data by new ones without it.
func (r *run) checkData(v store.View, s *cluster.Service, o *labels.Options) error {
	for _, t := range replicas(v, s) {
		if slotOf(v, t) != r.b.Slot || o.KeepData != nil && !*o.KeepData {
			continue
		}
		for _, u := range slot.Uses(v, t) {
			if u.Own && u.Volume != nil && u.Volume.Left != "" {
				return fmt.Errorf("its volume %s has left data behind on node %s: choose the copy that counts with "+
					"'skep volume move --existing %[1]s NODE'", u.Name, slot.NodeName(v, u.Volume, u.Volume.Left))
			}
		}
	}
	return nil
}

var errNoTask = errors.New("the dump command needs a task that runs")

// container returns the container of the replica to dump. A limited client's command does not run in an outdated
// task, which may have more rights.
func (r *run) container(v store.View, s *cluster.Service) (string, error) {
	for _, t := range replicas(v, s) {
		if slotOf(v, t) != r.b.Slot || t.NodeID != r.b.NodeID || t.Status.State != cluster.StateRunning {
			continue
		}
		if a := cluster.AuthorOf(s.Spec.Labels); (a.Limited() || a.Scoped()) && slot.NewOutdated(s, v).Has(t) {
			return "", errors.New("the dump command waits for the update of the task")
		}
		return t.Status.ContainerID, nil
	}
	return "", errNoTask
}

// makeStillCopy has the node make a consistent copy of the volumes: first while their tasks run, and then of the last
// changes while the tasks are frozen or stopped.
func (r *run) makeStillCopy(ctx context.Context, o *labels.Options) (err error) {
	if _, err := r.call(ctx, datacall.Request{Op: datacall.Stage}); err != nil {
		return err
	}
	began := time.Now()
	if o.BackupMethod == labels.BackupStop {
		defer func() {
			err = cmp.Or(err, r.release(ctx))
			r.b.Pause = time.Since(began)
		}()
		if err := r.stopTasks(ctx); err != nil {
			return err
		}
	}
	reply, err := r.call(ctx, datacall.Request{Op: datacall.Freeze, Pause: cmp.Or(o.BackupPause, labels.DefaultPause)})
	r.b.Pause = reply.Pause
	return err
}

func (r *run) names() []string { return (&cluster.Transfer{Volumes: r.b.Volumes}).Names() }

// stopTasks puts a hold on the volumes, and waits until the tasks that use them on the run's node have stopped.
func (r *run) stopTasks(ctx context.Context) error {
	hold := &cluster.Hold{By: r.b.ID, Nodes: []string{r.b.NodeID}, Reason: "is being copied for a backup"}
	for free := false; ; {
		err := r.edit(ctx, func(v store.View) (changes []store.Change) {
			changes, free = v.HoldVolumes(r.names(), hold)
			return changes
		})
		if err != nil {
			return err
		}
		if free {
			break
		}
		reconcile.Sleep(ctx, time.Second) // until the other transfer or backup has released the volumes
	}
	return reconcile.Await(ctx, r.Store, func(v store.View) (bool, error) {
		return slot.Stopped(v, hold.Nodes, r.names()), nil
	}, store.KindTask, store.KindNode)
}

// release removes the hold of stopTasks.
func (r *run) release(ctx context.Context) error {
	return r.edit(ctx, func(v store.View) []store.Change { return v.ReleaseVolumes(r.names(), r.b.ID) })
}

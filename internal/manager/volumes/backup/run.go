package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// run is one run on the leader. It writes its results to b.
type run struct {
	*Loop
	b      cluster.Backup
	target *cluster.BackupTarget
	repo   *restic.Repo // is set once opened has returned nil
	opened func() error // waits until the repository is open
}

func (r *run) do(ctx context.Context) (err error) {
	if r.b.Local() {
		ctx, cancel := r.withTimeout(ctx)
		defer cancel()
		return r.savePoint(ctx)
	}
	if r.target == nil {
		return errors.New("its target has been removed")
	}
	if r.target.ReadOnly && r.b.Kind != cluster.BackupCheck {
		return errors.New("its target is read-only")
	}
	ctx, cancel := r.withTimeout(ctx)
	defer cancel()
	defer func() {
		if err != nil {
			r.keys.Delete(r.target.ID + r.b.Repository)
			r.owned.Delete(r.target.ID)
		}
	}()
	if r.b.BeforeDeploy { // the other commands retry a failing target for minutes
		if _, err := r.Restic.Open(r.target.Repository(cluster.SwarmRepository)).ID(ctx); err != nil {
			return err
		}
	}
	var opening errgroup.Group
	path := r.b.Repository
	opening.Go(func() (err error) {
		if r.b.Frequent {
			r.repo, err = r.reopen(ctx, r.target, path)
		} else {
			r.repo, err = r.open(ctx, r.target, path)
		}
		return err
	})
	if r.opened = opening.Wait; r.b.Kind == cluster.BackupVolumes { // its node begins to copy meanwhile
		err := r.backUpService(ctx)
		return cmp.Or(r.opened(), err)
	}
	if err := r.opened(); err != nil {
		return err
	}
	switch r.b.Kind {
	case cluster.BackupDump:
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

// Time limits of runs. That of a service is the default of labels.BackupTimeout.
const (
	stateTimeout       = 6 * time.Hour
	maintenanceTimeout = 24 * time.Hour
)

// withTimeout returns a context that ends with the time limit of the run.
func (r *run) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	limit, hint := maintenanceTimeout, ""
	if s := r.Store.View().ServiceByName(r.b.Service); s != nil && r.b.OfService() {
		limit, hint = cmp.Or(s.Options().BackupTimeout, labels.DefaultBackupTimeout), ": raise "+labels.BackupTimeout+" if it needs longer"
	} else if r.b.Kind == cluster.BackupSwarm {
		limit = stateTimeout
	}
	return context.WithTimeoutCause(ctx, limit, fmt.Errorf("it was stopped after %s%s", limit, hint))
}

// call runs a step on the node of the backup.
func (r *run) call(ctx context.Context, req datacall.Request) (datacall.Reply, error) {
	req.Backup, req.Volumes = r.b.ID, r.b.Volumes
	reply, err := datacall.Connect(r.connect).Call(ctx, r.Store.View().Node(r.b.NodeID), req, nil, nil)
	if err != nil && reply.Code != 0 {
		err = &restic.Error{Code: reply.Code, Text: err.Error()}
	}
	return reply, err
}

// reconnectTime is how long a step waits for a node that is not down, but has no session.
const reconnectTime = 10 * time.Second

// connect is like Loop.Nodes, but retries for up to reconnectTime while the node is unavailable and not down, as it is
// during a restart of its daemon.
func (r *run) connect(ctx context.Context, nodeID, kind string) (net.Conn, error) {
	for deadline := time.Now().Add(reconnectTime); ; {
		conn, err := r.Nodes(ctx, nodeID, kind)
		mayReturn := errdefs.IsUnavailable(err) && !r.Store.View().Node(nodeID).Down() && time.Now().Before(deadline)
		if !mayReturn || !reconcile.Sleep(ctx, 100*time.Millisecond) {
			return conn, err
		}
	}
}

var snapshotID = regexp.MustCompile(`^[0-9a-f]{64}$`)

func (r *run) backUpService(ctx context.Context) (err error) {
	v := r.Store.View()
	s, n := v.ServiceByName(r.b.Service), v.Node(r.b.NodeID)
	if s == nil || cluster.RepositoryOf(s.Spec.Name, s.Spec.Labels) != r.b.Repository {
		return errors.New("the service has been removed")
	}
	if err := CheckBeforeDeploy(v, s); err != nil && r.b.BeforeDeploy { // the service has changed since the request
		return err
	}
	o := s.Options()
	switch dataErr := r.checkData(v, s, o); {
	case r.b.NodeID == "" && r.b.Kind == cluster.BackupDump:
		return errNoTask
	case dataErr != nil:
		return dataErr
	case r.b.Kind == cluster.BackupVolumes && len(r.b.Volumes) == 0 && len(r.b.Uncovered) > 0:
		return fmt.Errorf("no node has a volume that belongs to the service, and backups do not cover %s. Use a volume, or %s",
			strings.Join(r.b.Uncovered, ", "), labels.BackupCommand)
	case r.b.Kind == cluster.BackupVolumes && len(r.b.Volumes) == 0:
		return errors.New("no node has a volume that belongs to the service")
	case n.Down():
		return fmt.Errorf("node %s is down", cmp.Or(r.b.Node, r.b.NodeID))
	}
	req := datacall.Request{Op: datacall.Upload, Tags: tags(v, &r.b)}
	switch {
	case r.b.Kind == cluster.BackupDump:
		req.Op, req.Command, req.Author = datacall.Dump, o.BackupCommand, limitedAuthor(s)
		req.Container, err = r.container(v, s)
	case r.b.Frequent:
		req.Parent, req.Recent, req.Pause, req.Thorough = r.parent(v), true, r.freezeLimit(o), true
		err = r.opened()
	default:
		req.Parent = r.parent(v)
		err = r.makeStillCopy(ctx, o)
	}
	if err != nil {
		return err
	}
	req.Repository = r.repo.Repository
	return r.withLockRetry(ctx, func() error {
		began := time.Now()
		reply, err := r.call(ctx, req)
		if err == nil && r.b.Frequent {
			r.b.Started, r.b.Pause, r.b.CPU = reply.TakenAt(began), reply.Pause, reply.CPU
		}
		if err == nil && !snapshotID.MatchString(reply.Snapshot) {
			return fmt.Errorf("node %s has named no snapshot", r.b.Node)
		}
		if r.b.Output = datacall.Clip(reply.Output); err == nil {
			r.b.Snapshot, r.b.Size, r.b.Added = reply.Snapshot, reply.Size, reply.Changed
			r.b.Sizes, r.b.Blank = r.sizes(reply), reply.Blank
			judge(r.Store.View(), &r.b, store.Backups.List(r.Store.View()))
		}
		return err
	})
}

// parent returns the last snapshot of the run's volumes in its repository, or "". restic would look for one with the
// same tags, and so read all files again after a rename.
func (r *run) parent(v store.View) string {
	last := newestGood(store.Backups.List(v), &r.b, func(old *cluster.Backup) bool {
		return old.Target == r.b.Target && old.Repository == r.b.Repository && sharesVolume(old, &r.b)
	})
	if last == nil {
		return ""
	}
	return last.Snapshot
}

// sizes returns the sizes that a node has reported for the volumes of the run, or nil unless it has named all.
func (r *run) sizes(reply datacall.Reply) map[string]int64 {
	sizes := map[string]int64{}
	for _, name := range r.names() {
		size, found := reply.Sizes[name]
		if !found {
			return nil
		}
		sizes[name] = size
	}
	if len(sizes) == 0 {
		return nil
	}
	return sizes
}

// checkData returns an error if the replica has started without its data, or if a kept volume is not the one that it
// should be. The newest backup would otherwise lack the data.
func (r *run) checkData(v store.View, s *cluster.Service, o *labels.Options) error {
	for _, t := range replicas(v, s) {
		if slotOf(v, t) != r.b.Slot || o.KeepData != nil && !*o.KeepData {
			continue
		}
		for _, u := range slot.Uses(v, t) {
			if u.Volume == nil || u.Volume.Directory() != "" {
				continue
			}
			switch {
			case u.Volume.Awaited:
				return fmt.Errorf("its volume %s has not been restored yet", u.Name)
			case u.Volume.Missing():
				return fmt.Errorf("its volume %s is missing on node %s, or is another one: see 'skep service ps %s'",
					u.Name, slot.NodeName(v, u.Volume, u.Volume.Home), s.Spec.Name)
			case u.Own && u.Volume.Left != "":
				return fmt.Errorf("its volume %s has left data behind on node %s: choose the copy that counts with "+
					"'skep volume move --existing %[1]s NODE'", u.Name, slot.NodeName(v, u.Volume, u.Volume.Left))
			}
		}
	}
	return nil
}

// limitedAuthor returns the author of a service for datacall.Request.
func limitedAuthor(s *cluster.Service) *cluster.Author {
	if a := cluster.AuthorOf(s.Spec.Labels); a.Limited() {
		return &cluster.Author{Name: a.Name, ClientRights: a.ClientRights}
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
	if err := r.stage(ctx); err != nil {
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
	reply, err := r.call(ctx, datacall.Request{Op: datacall.Freeze, Pause: r.freezeLimit(o)})
	r.b.Pause = reply.Pause
	return err
}

// freezeLimit returns for how long the run may freeze the tasks of a service.
func (r *run) freezeLimit(o *labels.Options) time.Duration {
	switch {
	case r.b.Frequent:
		return min(cmp.Or(o.BackupFreezeLimit, cluster.MaxPassPause), cluster.MaxPassPause)
	case r.b.BeforeDeploy, r.b.Unasked:
		return cmp.Or(o.BackupFreezeLimit, deployPause)
	}

	return cmp.Or(o.BackupFreezeLimit, labels.DefaultPause)
}

// maxStageAge is how old a copy may be when the tasks are frozen. The freeze lasts until all later changes are copied.
const maxStageAge = 2 * time.Second

// stage has the node copy the volumes while their tasks run, and returns once the repository is open too. If the copy has
// aged by more than maxStageAge during that wait, it is brought up to date.
func (r *run) stage(ctx context.Context) error {
	for {
		if _, err := r.call(ctx, datacall.Request{Op: datacall.Stage}); err != nil {
			return err
		}
		copied := time.Now()
		if err := r.opened(); err != nil || time.Since(copied) < maxStageAge {
			return err
		}
	}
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

package dataserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/node/volume/still"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// backupStep does one step of a cluster.Backup.
func (s *Server) backupStep(ctx context.Context, req datacall.Request) (reply datacall.Reply, err error) {
	if err := s.backingUp.LockContext(ctx); err != nil {
		return reply, err
	}
	defer s.backingUp.Unlock()

	names := namesOf(req.Volumes)
	unlock, err := s.stills.Lock(ctx, names)
	if err != nil {
		return reply, err
	}
	defer unlock()

	switch direct := s.direct == req.Backup; {
	case direct && req.Op == datacall.Freeze:
		return reply, nil
	case direct && req.Op == datacall.Upload:
		return s.uploadDirectly(ctx, req, names)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.interrupt.Store(&cancel)
	s.stills.Hold(names, time.Time{})
	switch req.Op {
	case datacall.Stage:
		s.direct = ""
		var source backupSource
		if source, err = s.prepareSource(ctx, names); source == fromVolumes {
			s.direct = req.Backup
		} else if err == nil {
			err = s.stage(ctx, names)
		}
	case datacall.Freeze:
		reply.Pause, err = s.passes.freezeForBackup(ctx, names, req)
	case datacall.Upload:
		reply, err = s.uploadCopies(ctx, cancel, req, names)
	default:
		err = unknown(req.Op)
	}

	needed := errors.Is(context.Cause(ctx), errRoomNeeded)
	if needed && err != nil {
		err = errRoomNeeded
	}
	if err != nil && (req.Op == datacall.Stage || needed) || s.direct == req.Backup { // the disk is short
		for _, name := range names {
			err = errors.Join(err, s.stills.Remove(name))
		}
	}
	if err != nil || req.Op == datacall.Upload {
		names = nil
	}
	s.stills.Hold(names, time.Now().Add(nextStepWait))
	return reply, err
}

// nextStepWait is how long snapshots are held for the next step of their backup, which a lost leader never requests.
const nextStepWait = 10 * time.Minute

// upload stores the directories of the volumes in s.stills.Dir.
func (s *Server) upload(ctx context.Context, req datacall.Request, names []string) (datacall.Reply, error) {
	stored, err := s.Restic.Open(req.Repository).Backup(ctx, req.Tags, s.stills.Dir(), names, req.Parent)
	reply := datacall.Reply{Snapshot: stored.Snapshot, Size: stored.Size, Changed: stored.Added, CPU: stored.CPU}
	if err == nil {
		reply.Sizes = map[string]int64{}
		for _, name := range names {
			// SQLite's log comes and goes, and may be many times as large as its database.
			reply.Sizes[name] = faultfs.TreeSize(filepath.Join(s.stills.Dir(), name), "-wal", "-shm")
		}
	}
	return reply, err
}

// uploadCopies stores the snapshots. It gives up if services meanwhile use half of the space that was left for them.
func (s *Server) uploadCopies(ctx context.Context, cancel context.CancelCauseFunc, req datacall.Request, names []string) (datacall.Reply, error) {
	defer s.passes.awaitsUpload.Store(nil)

	began := time.Now()
	var pass datacall.Reply
	if req.Recent && time.Since(s.stills.Snapshot(names).At) > recentTime {
		var err error
		if pass, err = s.passes.take(ctx, names, req); err != nil {
			return pass, err
		}
	}

	snapshot := s.stills.Snapshot(names)
	if !req.Recent && snapshot.ID != req.Backup {
		return datacall.Reply{}, errors.New("the snapshot is gone: its daemon has restarted, or needed the disk space")
	}

	if d, err := s.disk(); err == nil && d.room() >= 0 {
		defer s.watchDisk(ctx, 250*time.Millisecond, func(d disk) {
			if d.free < d.floor/2 {
				cancel(errRoomNeeded)
			}
		})()
	}

	reply, err := s.upload(ctx, req, names)
	reply.Pause, reply.Taken = pass.Pause, snapshot.At.Sub(began)

	return reply, err
}

// recentTime is how old a snapshot may be for datacall.Request.Recent.
const recentTime = time.Minute

// readerTimeout is how long a container waits for restic to stop reading its volume. restic has been killed by then.
const readerTimeout = 10 * time.Second

// uploadDirectly stores volumes that no container uses. One that starts meanwhile ends restic before it gets its volume,
// so that restic never reads what a container can change.
func (s *Server) uploadDirectly(ctx context.Context, req datacall.Request, names []string) (reply datacall.Reply, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	ended := make(chan struct{})
	defer close(ended)
	sources := map[string]string{}
	for _, name := range names {
		used := fmt.Errorf("volume %s was used during its backup, and the disk has too little space for a snapshot: "+
			"keep its services scaled to 0 until the backup has ended", name)
		data, release, err := volume.Lender{Store: s.Volumes}.Lend(ctx, name, func() {
			cancel(used)
			select {
			case <-ended:
			case <-time.After(readerTimeout):
			}
		})
		if errdefs.IsUnavailable(err) {
			return reply, used
		} else if err != nil {
			return reply, cmp.Or(context.Cause(ctx), err)
		}
		defer release()
		sources[name] = data.Path
	}
	// The volumes appear where their copies would be, so that snapshots are the same either way.
	err = rootfs.Beside(s.stills.Dir(), sources, func() (err error) {
		reply, err = s.upload(ctx, req, names)
		return err
	})
	return reply, err
}

// stage copies volumes while they are in use. If the first pass has copied more than catchUp, a second one catches up with
// what has changed meanwhile.
func (s *Server) stage(ctx context.Context, names []string) error {
	stats, err := s.passes.update(ctx, names, still.Running)
	if err == nil && stats.Changed > catchUp {
		_, err = s.passes.update(ctx, names, still.Running)
	}
	return err
}

package dataserver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// backupStep does one step of a cluster.Backup.
func (s *Server) backupStep(ctx context.Context, req datacall.Request) (reply datacall.Reply, err error) {
	if err := s.backingUp.LockContext(ctx); err != nil {
		return reply, err
	}
	defer s.backingUp.Unlock()
	var names []string
	for _, v := range req.Volumes {
		names = append(names, v.Name)
	}
	var stored restic.Summary
	switch req.Op {
	case datacall.Stage:
		s.frozenFor, err = "", s.stage(ctx, names)
	case datacall.Freeze:
		s.frozenFor = ""
		if reply.Pause, err = s.freeze(ctx, names, req.Pause); err == nil {
			s.frozenFor = req.Backup
		}
	case datacall.Upload:
		if s.frozenFor != req.Backup {
			return reply, errors.New("the still copy is gone: its daemon has restarted")
		}
		stored, err = s.Restic.Open(req.Repository).Backup(ctx, req.Tags, s.stills.Dir(), names, req.Parent)
	case datacall.Dump:
		return s.dumpStep(ctx, req)
	default:
		err = unknown(req.Op)
	}
	if err != nil && req.Op == datacall.Stage { // the disk may be full
		for _, name := range names {
			err = errors.Join(err, s.stills.Remove(name))
		}
	}
	reply.Snapshot, reply.Size, reply.Changed = stored.Snapshot, stored.Size, stored.Added
	return reply, err
}

// update brings the still copies, the copies of volumes that backups read, up to date, and returns the bytes that have
// changed. frozen means that no container writes to the volumes meanwhile.
func (s *Server) update(ctx context.Context, names []string, frozen bool) (changed int64, err error) {
	for _, name := range names {
		data, err := s.Volumes.Data(name)
		if err != nil {
			return 0, err
		}
		stats, err := s.stills.Update(ctx, name, data.Path, frozen)
		if err != nil {
			return 0, fmt.Errorf("the still copy of volume %s: %w", name, err)
		}
		// The volume must still exist, be the same one, and not be sealed by a transfer.
		if after, err := s.Volumes.Data(name); err != nil || after.ID != data.ID || after.SealedBy != "" {
			return 0, fmt.Errorf("volume %s was removed or replaced during the copy", name)
		}
		changed += stats.Changed
	}
	return changed, nil
}

// stage copies volumes while they are in use. If the first pass has copied more than 64 MiB, a second one catches up with
// what has changed meanwhile.
func (s *Server) stage(ctx context.Context, names []string) error {
	changed, err := s.update(ctx, names, false)
	if err == nil && changed > 64<<20 {
		_, err = s.update(ctx, names, false)
	}
	return err
}

// freeze completes the still copies. All are made in one freeze, since a database may have its log in a second volume.
func (s *Server) freeze(ctx context.Context, names []string, limit time.Duration) (pause time.Duration, err error) {
	// Freeze returns errdefs.ErrUnavailable if a container has started during the freeze, which is then repeated.
	for range 3 { // a container may start meanwhile
		pause, err = s.Engine.Freeze(ctx, names, limit, func(ctx context.Context) error {
			_, err := s.update(ctx, names, true)
			return err
		})
		if !errdefs.IsUnavailable(err) {
			break
		}
	}
	if errors.Is(err, engine.ErrFrozenTooLong) {
		err = fmt.Errorf("the changes could not be copied within a freeze of %s: raise %s, or use %s", limit, labels.BackupPause, labels.BackupCommand)
	}
	return pause, err
}

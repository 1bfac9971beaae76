package dataserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// fetch restores volumes of a snapshot as the incoming data of a transfer. Each write to out is the number of bytes
// restored so far.
func (s *Server) fetch(ctx context.Context, req datacall.Request, out io.Writer) error {
	dir := filepath.Join(s.Volumes.TransferDir(req.Transfer), "restored")
	if err := errors.Join(os.RemoveAll(s.Volumes.TransferDir(req.Transfer)), os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	var names []string
	for _, v := range req.Volumes {
		names = append(names, v.Original)
	}
	restore := s.restore
	if req.Backup != "" {
		restore = s.points.restore
	}
	if err := restore(ctx, req, names, dir, out); err != nil {
		return errors.Join(err, os.RemoveAll(dir)) // at once, since the disk may be short
	}
	for _, v := range req.Volumes {
		from, to := filepath.Join(dir, v.Original), s.Volumes.Incoming(v.Name, req.Transfer)
		if st, err := os.Lstat(from); err != nil || !st.IsDir() { // as a link, it would give a container the host's files
			return fmt.Errorf("the backup has no volume %s", v.Original)
		}
		if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o700), os.Rename(from, to)); err != nil {
			return err
		}
	}
	return atomicfile.SyncFS(dir)
}

// restore writes volumes of a snapshot into dir, if they fit. It stops when the disk runs short all the same.
func (s *Server) restore(ctx context.Context, req datacall.Request, names []string, dir string, out io.Writer) error {
	repo := s.Restic.Open(req.Repository)
	d, err := s.disk()
	if err != nil {
		return err
	}
	need, err := repo.Space(ctx, req.Snapshot, names, d.room())
	if err != nil {
		return err
	}
	const advice = "The current data stays until the restore is complete. Free some space, or restore to another node with --node"
	if err := s.roomForTransfer(ctx, req, "the restore", need, advice); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer s.watchDisk(ctx, 20*time.Millisecond, func(d disk) {
		if d.room() >= 0 {
			return
		}
		if d, err := s.makeRoom(ctx, 0, mayEndBackup); err != nil || d.room() < 0 {
			cancel(cmp.Or(err, fmt.Errorf("the restore was stopped, since less than %s of the disk was free. %s", size(d.floor), advice)))
		}
	})()
	return repo.Restore(ctx, req.Snapshot, names, dir, func(bytes int64) { fmt.Fprint(out, bytes) })
}

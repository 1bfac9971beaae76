package dataserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// fetch restores volumes of a snapshot as the incoming data of a transfer. Each write to out is the number of bytes
// restored so far.
func (s *Server) fetch(ctx context.Context, req datacall.Request, out io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	dir := filepath.Join(s.Volumes.TransferDir(req.Transfer), "restored")
	if err := errors.Join(os.RemoveAll(s.Volumes.TransferDir(req.Transfer)), os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	var names []string
	for _, v := range req.Volumes {
		names = append(names, v.Original)
	}
	err := s.Restic.Open(req.Repository).Restore(ctx, req.Snapshot, names, dir, func(bytes int64) {
		fmt.Fprint(out, bytes)
		if err := checkRoom(dir); err != nil {
			cancel(err)
		}
	})
	if err != nil {
		return err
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
	return syncFS(dir)
}

// checkRoom returns an error if the disk of dir, which running services share, has less than 5 % and less than 1 GiB free.
func checkRoom(dir string) error {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return os.NewSyscallError("statfs", err)
	}
	if free := st.Bavail * uint64(st.Bsize); free < min(st.Blocks*uint64(st.Bsize)/20, 1<<30) {
		return fmt.Errorf("the disk has only %s left", units.BytesSize(float64(free)))
	}
	return nil
}

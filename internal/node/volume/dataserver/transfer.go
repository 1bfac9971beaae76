package dataserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/node/volume/transfer"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// transferStep does one step of a cluster.Transfer.
func (s *Server) transferStep(ctx context.Context, req datacall.Request, in io.Reader, out io.Writer) (reply datacall.Reply, err error) {
	unlock, err := s.transfers.Lock(ctx, req.Transfer)
	if err != nil {
		return reply, err
	}
	defer unlock()
	switch req.Op {
	case datacall.Send:
		return s.send(ctx, req, out)
	case datacall.Receive:
		return reply, s.receive(ctx, req, in)
	case datacall.Fetch:
		return reply, s.fetch(ctx, req, out)
	}
	for _, v := range req.Volumes {
		if err := s.volumeStep(ctx, req, v); err != nil {
			return reply, err
		}
		if req.Op != datacall.Install && req.Op != datacall.Reinstall {
			continue
		}
		if _, err := s.Volumes.Data(volume.AsideName(v.Name, req.Suffix)); err == nil {
			reply.SetAside = append(reply.SetAside, volume.AsideName(v.Name, req.Suffix))
		}
	}
	// These steps end the transfer on this node.
	switch req.Op {
	case datacall.Install, datacall.Reinstall, datacall.Cancel, datacall.Drop, datacall.SetAside:
		err = os.RemoveAll(s.Volumes.TransferDir(req.Transfer))
	}
	return reply, err
}

// volumeStep does a step for one of its volumes.
func (s *Server) volumeStep(ctx context.Context, req datacall.Request, v cluster.TransferVolume) error {
	switch req.Op {
	case datacall.Empty:
		return s.makeIncoming(v.Name, req.Transfer)
	case datacall.Seal:
		return whenUnmounted(ctx, func() error { return s.Volumes.Seal(ctx, v.Name, req.Transfer, req.Reason) })
	case datacall.Prepare:
		return s.Volumes.Prepare(v, req.Transfer)
	case datacall.Install, datacall.Reinstall:
		if req.Op == datacall.Reinstall && v.Original != "" {
			return s.Volumes.Reinstall(ctx, v, req.Transfer, req.Suffix)
		}
		return s.Volumes.Install(ctx, v.Name, req.Transfer, req.Suffix)
	case datacall.Reuse:
		if _, err := s.Volumes.Data(v.Name); err != nil {
			return err
		}
		return s.Volumes.Unseal(ctx, v.Name, "")
	case datacall.Cancel:
		// A conflict means that the volume has a plugin or mount options, so that its data is not on this node's disk.
		if _, err := s.Volumes.Data(v.Name); errdefs.IsConflict(err) {
			return nil // such a volume cannot have been sealed
		}
		return s.Volumes.Unseal(ctx, v.Name, req.Transfer)
	case datacall.Drop:
		return s.Volumes.Drop(ctx, v.Name, req.Transfer)
	case datacall.SetAside:
		return whenUnmounted(ctx, func() error { return s.Volumes.SetAside(ctx, v.Name, req.Copy, req.Suffix) })
	}
	return unknown(req.Op)
}

// whenUnmounted repeats do for a while if a volume is in use, since a task is reported as ended before its volumes are
// unmounted.
func whenUnmounted(ctx context.Context, do func() error) error {
	for end := time.Now().Add(3 * time.Second); ; {
		if err := do(); !errdefs.IsUnavailable(err) || time.Now().After(end) {
			return err
		}
		if poll.Sleep(ctx, 10*time.Millisecond) != nil {
			return ctx.Err()
		}
	}
}

// send writes one pass over the first volume of req to out. A pass after pass 0 has only the changes since the manifest
// of the one before. In a still pass (req.Still), no container writes to the volume.
func (s *Server) send(ctx context.Context, req datacall.Request, out io.Writer) (datacall.Reply, error) {
	name := req.Volumes[0].Name
	data, err := s.Volumes.Data(name)
	if err = cmp.Or(err, data.Immovable); err != nil {
		return datacall.Reply{}, err
	}
	dir := filepath.Join(s.Volumes.TransferDir(req.Transfer), "manifests", name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return datacall.Reply{}, err
	}
	pass := transfer.Pass{Point: s.point, Source: data.Path, After: filepath.Join(dir, strconv.Itoa(req.Pass)), Still: req.Still}
	if req.Pass > 0 {
		pass.Before = filepath.Join(dir, strconv.Itoa(req.Pass-1))
		defer os.Remove(pass.Before)
	}
	stats, err := pass.Send(ctx, out)
	if err != nil {
		return datacall.Reply{}, fmt.Errorf("volume %s: %w", name, err)
	}
	// It must still be the same volume. For a still pass, this transfer's seal must have kept containers out all along.
	if after, err := s.Volumes.Data(name); err != nil || after.ID != data.ID || req.Still && (data.SealedBy != req.Transfer || after.SealedBy != req.Transfer) {
		return datacall.Reply{}, fmt.Errorf("volume %s was removed or used during the copy", name)
	}
	return datacall.Reply{Labels: data.Labels, Size: stats.Size, Changed: stats.Changed}, nil
}

// makeIncoming makes an empty directory for the data of a volume.
func (s *Server) makeIncoming(name, id string) error {
	dir := s.Volumes.Incoming(name, id)
	return errors.Join(os.RemoveAll(filepath.Dir(dir)), os.MkdirAll(filepath.Dir(dir), 0o700), os.Mkdir(dir, 0o755))
}

// receive applies one pass of send to the incoming data of the first volume of req. Pass 0 starts with an empty
// directory.
func (s *Server) receive(ctx context.Context, req datacall.Request, in io.Reader) error {
	name := req.Volumes[0].Name
	if req.Size > 0 { // the transfer begins, perhaps not for the first time
		if err := os.RemoveAll(s.Volumes.TransferDir(req.Transfer)); err != nil {
			return err
		}
		if err := s.roomForTransfer(ctx, "the move", req.Size, "Free some space there, or choose another node"); err != nil {
			return err
		}
	}
	if req.Pass == 0 {
		if err := s.makeIncoming(name, req.Transfer); err != nil {
			return err
		}
	}
	if err := transfer.Receive(ctx, s.point, s.Volumes.Incoming(name, req.Transfer), in); err != nil {
		return fmt.Errorf("volume %s: %w", name, err)
	}
	// Sync after each pass that runs while the volume is still in use.
	if !req.Still { // the final sync, for which the service waits, then has little to do
		return syncFS(s.VolumeRoot)
	}
	return nil
}

func syncFS(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd())))
}

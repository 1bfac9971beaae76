package dataserver

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// transferStep does one step of a cluster.Transfer.
func (s *Server) transferStep(ctx context.Context, req datacall.Request, out io.Writer) (reply datacall.Reply, err error) {
	unlock, err := s.transfers.Lock(ctx, req.Transfer)
	if err != nil {
		return reply, err
	}
	defer unlock()
	switch req.Op {
	case datacall.Send:
		return s.send(ctx, req, out)
	case datacall.Receive:
		return reply, s.receive(ctx, req, out)
	case datacall.Fetch:
		return reply, s.fetch(ctx, req, out)
	case datacall.Clone:
		return s.clone(ctx, req)
	case datacall.Install:
		if err := s.standbys.prepare(ctx, req.Standbys, req.Transfer); err != nil {
			return reply, err
		}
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
		err = volume.RemoveTransferDir(s.Volumes, req.Transfer)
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
	case datacall.Cancel, datacall.Unseal:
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

// makeIncoming makes an empty directory for the data of a volume.
func (s *Server) makeIncoming(name, id string) error {
	dir := s.Volumes.Incoming(name, id)
	return errors.Join(os.RemoveAll(filepath.Dir(dir)), os.MkdirAll(filepath.Dir(dir), 0o700), os.Mkdir(dir, 0o755))
}

package dataserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/node/volume/transfer"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// A pass has the changes since the manifest of the pass before. Before pass 0 the destination sends a manifest of what
// it has, so an interrupted move continues with the data that has arrived.

// manifestPath returns the file for the manifest that a pass writes, and creates its directory.
func (s *Server) manifestPath(req datacall.Request, pass int) (string, error) {
	dir := filepath.Join(s.Volumes.TransferDir(req.Transfer), "manifests", req.Volumes[0].Name)
	return filepath.Join(dir, strconv.Itoa(pass)), os.MkdirAll(dir, 0o700)
}

// send sends one pass over the first volume of req to its peer. In a still pass (req.Still), no container writes to the
// volume.
func (s *Server) send(ctx context.Context, req datacall.Request, leader io.Writer) (reply datacall.Reply, err error) {
	name := req.Volumes[0].Name
	if req.ForCopy {
		_, err := s.sendDir(ctx, req, s.Volumes.Incoming(name, req.Transfer), leader)
		return reply, err
	}

	data, err := s.Volumes.Data(name)
	if err = cmp.Or(err, data.Immovable); err != nil {
		return reply, err
	}
	stats, err := s.sendDir(ctx, req, data.Path, leader)
	if err != nil {
		return reply, err
	}

	// It must still be the same volume. For a still pass, this transfer's seal must have kept containers out all along.
	if after, err := s.Volumes.Data(name); err != nil || after.ID != data.ID || req.Still && (data.SealedBy != req.Transfer || after.SealedBy != req.Transfer) {
		return reply, fmt.Errorf("volume %s was removed or used during the copy", name)
	}
	return datacall.Reply{Labels: data.Labels, Size: stats.Size, Changed: stats.Changed}, nil
}

// sendDir is send for the directory that has the volume's files.
func (s *Server) sendDir(ctx context.Context, req datacall.Request, dir string, leader io.Writer) (stats transfer.Stats, err error) {
	pass := transfer.Pass{Point: s.viewDir, Source: dir, Still: req.Still}
	pass.Settled = s.stills.Manifest(req.Volumes[0].Name)
	if pass.Before, err = s.manifestPath(req, req.Pass-1); err != nil {
		return stats, err
	}
	if pass.After, err = s.manifestPath(req, req.Pass); err != nil {
		return stats, err
	}

	conn, err := s.awaitPeer(ctx, req.Peer.NodeID, leader)
	if err != nil {
		return stats, err
	}
	defer os.Remove(pass.Before)

	err = withDestination(ctx, conn, func(peer io.ReadWriter) (err error) {
		if req.Pass == 0 {
			if err := s.saveManifest(pass.Before, peer); err != nil {
				return err
			}
		}
		stats, err = pass.Send(ctx, peer)
		return err
	})
	if err != nil {
		return stats, fmt.Errorf("volume %s: %w", req.Volumes[0].Name, err)
	}

	return stats, nil
}

// saveManifest stores what sendManifest sends. It may take half of the free space, since a full disk is a usual reason
// for a move.
func (s *Server) saveManifest(path string, peer io.Reader) error {
	d, err := s.disk()
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	limit := max(d.free/2, 1<<20)
	n, err := io.Copy(f, io.LimitReader(httputil.NewChunkedReader(peer), limit))
	if n == limit {
		err = errors.New("not enough disk space for the list of the data that was already copied")
	}
	return errors.Join(err, f.Close())
}

func sendManifest(path string, peer io.Writer) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	chunks := httputil.NewChunkedWriter(peer)
	if _, err := io.Copy(chunks, f); err != nil {
		return err
	}
	return chunks.Close()
}

// receive applies one pass of its peer to the incoming data of the first volume of req.
func (s *Server) receive(ctx context.Context, req datacall.Request, leader io.Writer) error {
	name := req.Volumes[0].Name
	manifest, err := s.manifestPath(req, 0)
	if err != nil {
		return err
	}
	var arrived transfer.Stats
	if req.Pass == 0 {
		if arrived, err = s.describeIncoming(ctx, req, manifest); err != nil {
			return err
		}
	}
	conn, err := s.dialPeer(ctx, req.Peer)
	if err != nil {
		return fmt.Errorf("cannot connect to the source: %w", err)
	}
	err = withPeer(ctx, conn, func(peer io.ReadWriter) error {
		if req.Pass == 0 {
			if err := sendManifest(manifest, peer); err != nil {
				return err
			}
		}
		in := &progressReader{Reader: peer, leader: leader, bytes: arrived.Size}
		if err := transfer.Receive(ctx, s.viewDir, s.Volumes.Incoming(name, req.Transfer), in); err != nil {
			return err
		}
		in.report()
		return nil
	})
	if err != nil {
		return fmt.Errorf("volume %s: %w", name, err)
	}
	// Sync after each pass that runs while the volume is still in use.
	if !req.Still { // the final sync, for which the service waits, then has little to do
		return atomicfile.SyncFS(s.VolumeRoot)
	}
	return nil
}

// describeIncoming makes room for the rest of a move, and writes a manifest of what has arrived of its first volume.
func (s *Server) describeIncoming(ctx context.Context, req datacall.Request, manifest string) (none transfer.Stats, err error) {
	dir := s.Volumes.Incoming(req.Volumes[0].Name, req.Transfer)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return none, err
	}
	if err := s.standbys.seed(ctx, req.Volumes[0].Name, dir); err != nil {
		return none, err
	}
	if req.Size > 0 {
		arrived, err := transfer.Measure(ctx, s.viewDir, s.Volumes.TransferDir(req.Transfer), false)
		if err == nil && req.Size > arrived {
			err = s.roomForTransfer(ctx, req, "the move", req.Size-arrived, "Free some space there, or choose another node")
		}
		if err != nil {
			return none, err
		}
	}
	return transfer.Describe(ctx, s.viewDir, dir, manifest)
}

// progressReader tells the leader a few times a second how many bytes have arrived.
type progressReader struct {
	io.Reader
	leader   io.Writer
	bytes    int64
	reported time.Time
}

func (r *progressReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if r.bytes += int64(n); time.Since(r.reported) > 200*time.Millisecond {
		r.report()
	}
	return n, err
}

func (r *progressReader) report() {
	r.reported = time.Now()
	fmt.Fprint(r.leader, r.bytes)
}

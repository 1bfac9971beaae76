package dataserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/node/volume/mirror"
	"github.com/skep-dev/skep/internal/node/volume/transfer"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// standbys answers the calls about the standbys that this node has.
type standbys struct {
	server   *Server
	store    *mirror.Store
	arriving atomic.Int64 // bytes of the first copies that are under way
}

// receive answers datacall.Mirror.
func (b *standbys) receive(ctx context.Context, req datacall.Request) (reply datacall.Reply, err error) {
	s := b.server
	if have, err := b.store.List(); err != nil || !hasAny(have, req.Standbys) { // so that a node without room gets no record
		if _, roomErr := s.spareRoom("the standby", req.Size); err != nil || roomErr != nil {
			return reply, errors.Join(err, roomErr)
		}
	}

	pass, err := b.store.Begin(ctx, req.Standbys, req.Bases)
	if err != nil {
		return reply, err
	}
	defer pass.Close()

	need := int64(0)
	if pass.Arrived >= 0 {
		need = max(req.Size-pass.Arrived, 0)
	}
	defer b.arriving.Add(-need)
	room, err := s.spareRoom("the standby", b.arriving.Add(need))
	if err != nil {
		return reply, err
	}

	conn, err := s.dialPeer(ctx, req.Peer)
	if err != nil {
		return reply, fmt.Errorf("cannot connect to the source: %w", err)
	}
	err = withPeer(ctx, conn, func(peer io.ReadWriter) error {
		for _, manifest := range pass.Manifests {
			if err := sendManifest(manifest, peer); err != nil {
				return err
			}
		}
		return pass.Receive(ctx, peer, room/2) // new data is in the journal and in the standby at once
	})
	if errors.Is(err, mirror.ErrNoRoom) {
		return reply, datacall.Obstructed{Obstacle: datacall.NoRoom, Err: fmt.Errorf("%w below %d %% of the disk", err, maxUse)}
	}
	if err != nil {
		return reply, err
	}

	err = pass.Commit(ctx)

	return datacall.Reply{CPU: pass.CPU}, err
}

func hasAny(have, wanted []datacall.Standby) bool {
	return (&cluster.Transfer{Volumes: volumesOf(have)}).Has(mirror.Names(wanted)...)
}

func volumesOf(standbys []datacall.Standby) (volumes []cluster.TransferVolume) {
	for _, x := range standbys {
		volumes = append(volumes, x.TransferVolume)
	}

	return volumes
}

// prepare makes standbys the prepared volumes of a transfer, unless that has installed them already.
func (b *standbys) prepare(ctx context.Context, all []datacall.Standby, transferID string) error {
	volumes := b.server.Volumes

	for _, x := range all {
		if data, err := volumes.Data(x.Name); err == nil && data.ID == transferID {
			continue
		}

		if err := b.store.Take(ctx, x, volumes.Incoming(x.Name, transferID)); err != nil {
			return err
		}
		if err := volumes.Prepare(x.TransferVolume, transferID); err != nil {
			return err
		}
	}

	return nil
}

// retire answers datacall.Retire.
func (b *standbys) retire(ctx context.Context, req datacall.Request) error {
	for _, x := range req.Standbys {
		var err error
		if req.Suffix == "" {
			err = b.store.Remove(ctx, x)
		} else {
			err = b.setAside(ctx, x, req.Suffix)
		}
		if err != nil {
			return err
		}
	}

	return nil
}

// setAside makes a standby a volume, under the name that the volume would have after it was set aside.
func (b *standbys) setAside(ctx context.Context, x datacall.Standby, suffix string) error {
	volumes, id, aside := b.server.Volumes, x.Snapshot, x.TransferVolume
	if aside.Name = volume.AsideName(x.Name, suffix); id == "" || !cluster.ValidVolumeName(aside.Name) {
		return fmt.Errorf("the standby of volume %s cannot be set aside as %q", x.Name, aside.Name)
	}

	if err := b.store.Take(ctx, x, volumes.Incoming(aside.Name, id)); err != nil {
		return err
	}
	if err := volumes.Prepare(aside, id); err != nil {
		return err
	}
	if err := volumes.Install(ctx, aside.Name, id, suffix); err != nil {
		return err
	}

	return volume.RemoveTransferDir(volumes, id)
}

// seed copies the standby of a volume into dir, the incoming data of a move, if that is empty and has room. The move then
// sends only the rest. The standby itself must stay, since the source may be lost before the move ends.
func (b *standbys) seed(ctx context.Context, name, dir string) error {
	s := b.server
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		return err
	}

	return b.store.Read(ctx, name, func(standby string) error {
		need, err := transfer.Measure(ctx, s.viewDir, standby, transfer.CanReflink(dir, standby))
		if d, diskErr := s.disk(); err != nil || diskErr != nil || need > d.room() { // the move reports a lack of room itself
			return errors.Join(err, diskErr)
		}

		return s.copyTree(ctx, standby, dir)
	})
}

// copyTree copies a directory that nothing changes into the empty directory dest.
func (s *Server) copyTree(ctx context.Context, source, dest string) error {
	manifest := filepath.Join(filepath.Dir(dest), ".manifest")
	defer os.Remove(manifest)

	_, err := transfer.Pass{Point: s.viewDir, Source: source, After: manifest, Still: true}.Copy(ctx, dest)

	return err
}

// promiseRoute is the route by which a node without a manager asks for a promise; see mirror.Store.Promise.
const promiseRoute = "POST /promises/{volume}"

func (b *standbys) servePromise(w http.ResponseWriter, r *http.Request, nodeID string) {
	if !b.store.Promise(r.PathValue("volume"), nodeID) {
		http.Error(w, "it has no standby of that volume, or a recovery has claimed it", http.StatusConflict)
	}
}

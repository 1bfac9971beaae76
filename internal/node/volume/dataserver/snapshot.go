package dataserver

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/volume/mirror"
	"github.com/skep-dev/skep/internal/node/volume/still"
	"github.com/skep-dev/skep/internal/node/volume/transfer"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

const (
	// catchUp is the number of copied bytes after which the volumes are copied again before they are frozen.
	catchUp = 64 << 20
	// uploadWait is how long passes leave the snapshot of a backup alone, for its upload to begin.
	uploadWait = 30 * time.Second
)

// passes makes crash-consistent snapshots of this node's volumes in their snapshots, and sends them to standbys.
type passes struct {
	server *Server
	// freezing allows one freeze at a time, since the end of one would thaw a container that another has frozen too.
	freezing     keylock.Mutex
	awaitsUpload atomic.Pointer[still.Snapshot]
}

var errInUse = datacall.Obstructed{Obstacle: datacall.Outdated, Err: errors.New("a backup is using the snapshots")}

// snapshot answers datacall.Snapshot.
func (p *passes) snapshot(ctx context.Context, req datacall.Request) (reply datacall.Reply, err error) {
	s, began, names := p.server, time.Now(), mirror.Names(req.Standbys)
	unlock, err := s.stills.Lock(ctx, names)
	if err != nil {
		return reply, err
	}
	defer unlock()

	if err := p.checkCopies(req.Standbys); err != nil {
		return reply, err
	}
	if err := s.Leases.record(names, req.Peer, req.Automatic); err != nil {
		return reply, err
	}

	if reply, err = p.take(ctx, names, req); err != nil {
		return reply, err
	}

	snapshot := s.stills.Snapshot(names)
	reply.Snapshot, reply.Taken, reply.Bases = snapshot.ID, snapshot.At.Sub(began), map[string]string{}
	for name, base := range req.Bases {
		if s.stills.HasSent(name, base) {
			reply.Bases[name] = base
		}
	}

	return reply, p.checkCopies(req.Standbys)
}

// checkCopies returns an error unless this node has the volumes that standbys are of. An empty volume of the same name, as
// on a disk that is not mounted, must not replace a standby.
func (p *passes) checkCopies(standbys []datacall.Standby) error {
	for _, x := range standbys {
		if err := p.server.keeper().Check(x.Name, x.Copy); err != nil {
			return err
		}
	}

	return nil
}

// take makes the snapshots of volumes a snapshot of the present. It freezes nothing if they are one already. The caller
// holds their lock.
func (p *passes) take(ctx context.Context, names []string, req datacall.Request) (reply datacall.Reply, err error) {
	s := p.server
	if frozen := p.awaitsUpload.Load(); frozen != nil && time.Since(frozen.At) < uploadWait {
		if slices.ContainsFunc(names, func(name string) bool { return s.stills.Snapshot([]string{name}).ID == frozen.ID }) {
			return reply, errInUse
		}
	}
	if err := p.checkRoom(ctx, names); err != nil {
		return reply, err
	}

	mode := still.BeforeFreeze
	if req.Thorough {
		mode = still.Running
	}

	began := time.Now()
	stats, err := p.update(ctx, names, mode)
	if err == nil && (stats.Changed > catchUp || time.Since(began) > req.Pause) {
		reply.CPU = stats.CPU
		stats, err = p.update(ctx, names, mode)
	}
	reply.CPU, reply.Size = reply.CPU+stats.CPU, stats.Space
	if err != nil {
		return reply, err
	}

	if same := s.stills.Snapshot(names); same.ID != "" {
		s.stills.SetSnapshot(names, still.Snapshot{ID: same.ID, At: began})
		return reply, nil
	}

	frozen, err := p.freeze(ctx, names, ident.New(), req.Pause)
	reply.Pause, reply.CPU = frozen.pause, reply.CPU+frozen.cpu
	if errors.Is(err, engine.ErrFrozenTooLong) {
		reply.Pause = max(reply.Pause, frozen.copying)
		err = datacall.Obstructed{Obstacle: datacall.TooSlow, Err: fmt.Errorf("the changes could not be copied within a freeze of %s", req.Pause)}
	}

	return reply, err
}

// checkRoom returns an error if the snapshots of volumes would take the disk past its limit.
func (p *passes) checkRoom(ctx context.Context, names []string) error {
	s, need := p.server, int64(0)

	if missing := slices.DeleteFunc(slices.Clone(names), s.stills.Complete); len(missing) > 0 {
		all, have, err := s.spaceOfCopies(ctx, missing)
		if err != nil {
			return err
		}
		need = all - have
	}

	_, err := s.spareRoom("the snapshot", need)

	return err
}

// update brings the snapshots of volumes up to date, and returns the sum of their statistics. Space is that of a copy on
// another node.
func (p *passes) update(ctx context.Context, names []string, mode still.Mode) (sum transfer.Stats, err error) {
	s := p.server

	for _, name := range names {
		data, err := s.Volumes.Data(name)
		if err != nil {
			return sum, err
		}

		stats, err := s.stills.Update(ctx, name, data.Path, mode)
		sum.Rechecked += stats.Rechecked
		if err != nil {
			return sum, fmt.Errorf("the snapshot of volume %s: %w", name, err)
		}

		// The volume must still exist, be the same one, and not be sealed by a transfer.
		if after, err := s.Volumes.Data(name); err != nil || after.ID != data.ID || after.SealedBy != "" {
			return sum, fmt.Errorf("volume %s was removed or replaced during the copy", name)
		}

		sum.Changed += stats.Changed
		sum.CPU += stats.CPU
		sum.Space += max(stats.Space, stats.Size)
	}

	return sum, nil
}

// freezeCost is what passes.freeze has taken.
type freezeCost struct {
	pause   time.Duration // the longest freeze
	copying time.Duration // the last frozen pass, which may have outlasted its freeze
	cpu     time.Duration
}

// freeze makes the copies of volumes the snapshot with an id. If the freeze did not suffice to compare large open files
// again, as after a first copy, that is finished while their tasks run, and a second freeze follows.
func (p *passes) freeze(ctx context.Context, names []string, id string, limit time.Duration) (freezeCost, error) {
	var cost freezeCost
	stats, err := p.updateFrozen(ctx, names, id, limit, &cost)
	if !errors.Is(err, engine.ErrFrozenTooLong) || stats.Rechecked <= catchUp {
		return cost, err
	}

	stats, err = p.update(ctx, names, still.BeforeFreeze)
	cost.cpu += stats.CPU
	if err == nil {
		_, err = p.updateFrozen(ctx, names, id, limit, &cost)
	}

	return cost, err
}

// updateFrozen is update while no container can write to the volumes. All are copied in one freeze, since a database
// may have its log in a second volume.
func (p *passes) updateFrozen(ctx context.Context, names []string, id string, limit time.Duration,
	cost *freezeCost) (stats transfer.Stats, err error) {
	if err := p.freezing.LockContext(ctx); err != nil {
		return stats, err
	}
	defer p.freezing.Unlock()

	// A pass that outlasts the freeze goes on, so that the copies stay usable and the leader learns its length.
	update := func(context.Context) (err error) {
		began := time.Now()
		stats, err = p.update(ctx, names, still.Frozen)
		cost.copying, cost.cpu = time.Since(began), cost.cpu+stats.CPU
		return err
	}

	for range 3 { // Freeze returns errdefs.ErrUnavailable if a container has started meanwhile
		began := time.Now()
		var pause time.Duration
		if pause, err = p.server.Engine.Freeze(ctx, names, limit, update); err == nil {
			p.server.stills.SetSnapshot(names, still.Snapshot{ID: id, At: began})
		}

		cost.pause = max(cost.pause, pause)
		if !errdefs.IsUnavailable(err) {
			break
		}
	}

	return stats, err
}

// freezeForBackup answers datacall.Freeze.
func (p *passes) freezeForBackup(ctx context.Context, names []string, req datacall.Request) (time.Duration, error) {
	cost, err := p.freeze(ctx, names, req.Backup, req.Pause)
	pause := cost.pause
	if errors.Is(err, engine.ErrFrozenTooLong) {
		return pause, fmt.Errorf("the changes could not be copied within a freeze of %s: raise %s, or use %s",
			req.Pause, labels.BackupFreezeLimit, labels.BackupCommand)
	}

	p.awaitsUpload.Store(&still.Snapshot{ID: req.Backup, At: time.Now()})

	return pause, err
}

// offer answers datacall.Offer. The peer first sends a manifest for each volume that has no base.
func (p *passes) offer(ctx context.Context, req datacall.Request, leader io.Writer) (reply datacall.Reply, err error) {
	s, names := p.server, mirror.Names(req.Standbys)
	conn, err := s.awaitPeer(ctx, req.Peer.NodeID, leader) // without the lock, since the peer may first read all that it has
	if err != nil {
		return reply, err
	}
	defer conn.Close()

	unlock, err := s.stills.Lock(ctx, names)
	if err != nil {
		return reply, err
	}
	defer unlock()
	if s.stills.Snapshot(names).ID != req.Standbys[0].Snapshot {
		return reply, errInUse
	}

	err = withDestination(ctx, conn, func(peer io.ReadWriter) error {
		manifests := bufio.NewReader(peer)
		for _, name := range slices.DeleteFunc(slices.Clone(names), func(name string) bool { return req.Bases[name] != "" }) {
			path, err := s.stills.DescriptionPath(name)
			if err == nil {
				err = s.saveManifest(path, manifests)
			}
			if err != nil {
				return err
			}
		}

		for _, name := range names {
			stats, err := s.stills.Send(ctx, name, req.Bases[name], peer)
			if err != nil {
				return fmt.Errorf("volume %s: %w", name, err)
			}
			reply.Changed += stats.Changed
			reply.CPU += stats.CPU
		}
		return nil
	})

	return reply, err
}

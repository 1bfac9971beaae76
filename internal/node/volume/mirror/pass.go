package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/node/volume/transfer"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Pass brings the standbys of one snapshot up to date. Its methods are called in their order. A pass that ends before
// Commit leaves the complete standbys as they were.
type Pass struct {
	// Manifests has a file for each volume that has no base, in the order of the standbys. It describes what the node has.
	Manifests []string
	// Arrived is the space of the incomplete standbys. It is negative if all are complete.
	Arrived int64
	CPU     time.Duration

	store     *Store
	standbys  []datacall.Standby
	journaled map[string]bool // the other volumes have nothing to protect, and are written in place
	committed bool
	unlock    func()
}

// Begin begins a pass that makes standbys. bases is as in datacall.Request. The caller must Close the pass.
func (s *Store) Begin(ctx context.Context, standbys []datacall.Standby, bases map[string]string) (*Pass, error) {
	unlock, err := s.volumes.LockAll(ctx, Names(standbys))
	if err != nil {
		return nil, err
	}

	p := &Pass{Arrived: -1, store: s, standbys: standbys, journaled: map[string]bool{}, unlock: unlock}
	for _, x := range standbys {
		if err := p.prepare(ctx, x, bases[x.Name]); err != nil {
			unlock()
			return nil, err
		}
	}

	return p, nil
}

// prepare makes a standby ready for its changes since the snapshot base, or describes it if base is empty.
func (p *Pass) prepare(ctx context.Context, x datacall.Standby, base string) error {
	s := p.store
	_, err := s.applyJournals(ctx, []string{x.Name})
	if err != nil && !errors.Is(err, transfer.ErrDamaged) { // a damaged journal leaves a standby that must be made again
		return err
	}
	usable := err == nil

	old, err := s.get(x.Name)
	if err != nil {
		return err
	}

	p.journaled[x.Name] = usable && old.Snapshot != "" && old.Copy == x.Copy
	isAnother := old.Snapshot != "" && old.Copy != x.Copy && old.Copy != x.Replaces
	if isAnother || base != "" && (!p.journaled[x.Name] || old.Snapshot != base) {
		return outdated(x.Name)
	}
	if base != "" {
		return nil
	}

	if !p.journaled[x.Name] {
		x.Snapshot, x.At = "", time.Time{}
		err := s.edit(func(all map[string]record) error {
			all[x.Name] = record{Standby: x, promised: old.promised}
			return nil
		})
		if err != nil {
			return err
		}
		if err := os.MkdirAll(s.dataDir(x.Name), 0o700); err != nil {
			return err
		}
	}

	stats, err := transfer.Describe(ctx, s.point, s.dataDir(x.Name), s.manifest(x.Name))
	p.Manifests = append(p.Manifests, s.manifest(x.Name))
	if !p.journaled[x.Name] {
		p.Arrived = max(p.Arrived, 0) + stats.Space
	}

	return err
}

// Receive reads the changes of all volumes. room is how many bytes their journals may take.
func (p *Pass) Receive(ctx context.Context, r io.Reader, room int64) error {
	s := p.store

	for _, x := range p.standbys {
		var err error
		if p.journaled[x.Name] {
			err = writeJournal(s.journal(x.Name), r, &room)
		} else {
			err = transfer.Receive(ctx, s.point, s.dataDir(x.Name), r)
		}
		if err != nil {
			return fmt.Errorf("volume %s: %w", x.Name, err)
		}
	}

	return nil
}

// ErrNoRoom is the error of a journal that does not fit.
var ErrNoRoom = errors.New("its changes do not fit")

// writeJournal stores one pass, and takes its size from room.
func writeJournal(path string, r io.Reader, room *int64) error {
	f, err := faultfs.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}

	err = transfer.Spool(datacall.WriterFunc(func(frame []byte) (int, error) {
		if *room -= int64(len(frame)); *room < 0 {
			return 0, ErrNoRoom
		}
		return f.Write(frame)
	}), r)
	if err == nil {
		err = f.Sync()
	}

	return errors.Join(err, f.Close())
}

// Commit makes what has been received the standbys.
func (p *Pass) Commit(ctx context.Context) error {
	s := p.store

	for _, x := range p.standbys {
		makeDurable := atomicfile.SyncDir // for the name of the journal
		if !p.journaled[x.Name] {
			makeDurable = atomicfile.SyncFS
		}
		if err := makeDurable(s.dir(x.Name)); err != nil {
			return err
		}
	}

	p.committed = true // after an error, the records may be on disk all the same
	err := s.edit(func(all map[string]record) error {
		for _, x := range p.standbys {
			all[x.Name] = record{Standby: x, Journal: p.journaled[x.Name], promised: all[x.Name].promised}
		}
		return nil
	})
	if err != nil {
		return err
	}

	p.CPU, err = s.applyJournals(ctx, Names(p.standbys))

	return err
}

// Close ends the pass.
func (p *Pass) Close() {
	defer p.unlock()

	for _, x := range p.standbys { // what stays after an error is replaced by the next pass
		_ = os.Remove(p.store.manifest(x.Name))
		if !p.committed {
			_ = faultfs.Remove(p.store.journal(x.Name))
		}
	}
}

// applyJournals applies the committed journals of volumes, whose locks the caller holds. It returns its CPU time.
func (s *Store) applyJournals(ctx context.Context, names []string) (cpu time.Duration, _ error) {
	var applied []string

	for _, name := range names {
		r, err := s.get(name)
		if err != nil {
			return cpu, err
		}
		if !r.Journal {
			continue
		}

		took, err := s.replay(ctx, name)
		if err != nil {
			return cpu, fmt.Errorf("the journal of the standby of volume %s: %w", name, err)
		}
		cpu += took
		applied = append(applied, name)
	}
	if len(applied) == 0 {
		return cpu, nil
	}

	if err := atomicfile.SyncFS(s.root); err != nil {
		return cpu, err
	}
	err := s.edit(func(all map[string]record) error {
		for _, name := range applied {
			r := all[name]
			r.Journal = false
			all[name] = r
		}
		return nil
	})
	if err != nil {
		return cpu, err
	}

	for _, name := range applied {
		err = errors.Join(err, faultfs.Remove(s.journal(name)))
	}

	return cpu, err
}

// replay applies the journal of a volume. The error wraps transfer.ErrDamaged unless another attempt may succeed.
func (s *Store) replay(ctx context.Context, name string) (time.Duration, error) {
	journal, err := os.Open(s.journal(name))
	if err != nil {
		return 0, fmt.Errorf("%w: %w", transfer.ErrDamaged, err)
	}
	defer journal.Close()

	cpu, err := transfer.Replay(ctx, s.point, s.dataDir(name), journal)
	if err != nil && ctx.Err() == nil && !isFull(err) {
		return cpu, fmt.Errorf("%w: %w", transfer.ErrDamaged, err)
	}

	return cpu, err
}

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errdefs.IsUnavailable(err) }

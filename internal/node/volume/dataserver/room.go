package dataserver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/node/volume/still"
	"github.com/skep-dev/skep/internal/node/volume/transfer"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// errRoomNeeded ends a backup whose snapshot is in the way.
var errRoomNeeded = errors.New("the snapshot was deleted, since services, a restore or a move needed its disk space")

// disk describes the file system of the volumes, in bytes.
type disk struct {
	used, free int64
	floor      int64 // see transfer.Floor
	// copies is the space of a running backup's snapshots, which makeRoom has not freed since it would not be enough.
	copies int64
}

// room returns the bytes that may be used. It is negative if the disk is short already.
func (d disk) room() int64 { return d.free - d.floor }

// tooSmall returns the error for something that does not fit.
func (d disk) tooSmall(what string, need int64, advice string) error {
	return fmt.Errorf("not enough disk space: %s needs %s, but only %s is available and %s of that must stay free for services. %s. "+
		"'skep volume ls --nodes' shows the volumes, also those that a restore has set aside",
		what, size(need), size(d.free+d.copies), size(d.floor), advice)
}

func size(bytes int64) string { return units.HumanSizeWithPrecision(float64(bytes), 3) }

func (s *Server) disk() (disk, error) {
	if s.Simulated != nil {
		used, free := s.Simulated()
		return disk{used: used, free: free}, nil
	}

	var fs unix.Statfs_t
	err := unix.Statfs(s.VolumeRoot, &fs)
	unit := int64(fs.Frsize)

	return disk{used: int64(fs.Blocks-fs.Bfree) * unit, free: int64(fs.Bavail) * unit, floor: transfer.Floor(&fs)}, os.NewSyscallError("statfs", err)
}

// maxUse is the percentage of the disk up to which skep makes the copies that no user has asked for.
const maxUse = 80

// spareRoom returns the bytes that are left below maxUse after need more, or an error if there are none.
func (s *Server) spareRoom(what string, need int64) (int64, error) {
	d, err := s.disk()
	if err != nil {
		return 0, err
	}

	all := d.used + d.free
	room := all/100*maxUse - d.used - need
	if room < 0 {
		return 0, datacall.Obstructed{Obstacle: datacall.NoRoom, Err: fmt.Errorf("%s does not fit below %d %% of its disk: %s of %s are used, and it needs %s more",
			what, maxUse, size(d.used), size(all), size(need))}
	}

	return room, nil
}

// compresses reports whether the file system of the volumes compresses files, so that only writing tells whether they fit.
func (s *Server) compresses() bool {
	root, _ := filepath.EvalSymlinks(s.VolumeRoot)
	mounts, _ := mountinfo.GetMounts(mountinfo.ParentsFilter(root))
	if len(mounts) == 0 {
		return false
	}
	slices.SortStableFunc(mounts, func(a, b *mountinfo.Info) int { return len(a.Mountpoint) - len(b.Mountpoint) })
	m := mounts[len(mounts)-1]
	return m.FSType == "zfs" || m.FSType == "btrfs" && strings.Contains(m.VFSOptions, "compress")
}

// watchDisk calls check at intervals, until ctx ends or the returned function is called.
func (s *Server) watchDisk(ctx context.Context, interval time.Duration, check func(disk)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for tick := time.Tick(interval); ; {
			select {
			case <-tick:
			case <-ctx.Done():
				return
			}
			if d, err := s.disk(); err == nil {
				check(d)
			}
		}
	})
	return func() { cancel(); watching.Wait() }
}

// roomPolicy says what makeRoom does about a running backup.
type roomPolicy int

const (
	spareBackup  roomPolicy = iota
	mayEndBackup            // it ends the backup to delete its snapshots, provided that this is enough
)

// makeRoom has the node remove what it may until need bytes fit, and returns the disk after that.
func (s *Server) makeRoom(ctx context.Context, need int64, policy roomPolicy) (disk, error) {
	d, err := s.disk()
	if err != nil || need <= d.room() {
		return d, err
	}
	s.MakeRoom(ctx, s.VolumeRoot, need+d.floor)
	if d, err = s.disk(); err != nil || need <= d.room() || policy == spareBackup {
		return d, err
	}
	copies := s.stills.List(ctx, still.All)
	for _, c := range copies {
		d.copies += c.Space
	}
	if len(copies) == 0 || need > d.room()+d.copies {
		return d, nil
	}
	if err := s.endBackup(ctx); err != nil {
		return d, err
	}
	s.MakeRoom(ctx, s.VolumeRoot, need+d.floor)
	return s.disk()
}

// endBackup makes a running backup fail, and releases its snapshots.
func (s *Server) endBackup(ctx context.Context) error {
	// Each step of a backup holds the lock. Keep interrupting, since the next step may get the lock before this loop does.
	for !s.backingUp.TryLock() {
		if interrupt := s.interrupt.Load(); interrupt != nil {
			(*interrupt)(errRoomNeeded)
		}
		if err := poll.Sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
	defer s.backingUp.Unlock()
	s.stills.Hold(nil, time.Time{}) // an empty hold replaces that of the backup
	return nil
}

// roomForTransfer makes room for the data of a restore or a move, or returns an error with advice. A copy displaces nothing.
func (s *Server) roomForTransfer(ctx context.Context, req datacall.Request, what string, need int64, advice string) error {
	if req.ForCopy {
		_, err := s.spareRoom("the copy", need)
		return err
	}

	d, err := s.makeRoom(ctx, need, mayEndBackup)
	if err == nil && need > d.room() && !s.compresses() {
		return d.tooSmall(what, need, advice)
	}
	return err
}

// backupSource is what a backup reads.
type backupSource int

const (
	fromCopies  backupSource = iota // snapshots, which do not change while containers write to the volumes
	fromVolumes                     // the volumes themselves, which no container uses
)

// prepareSource selects the source for a backup of volumes, and makes room for it. A backup fromVolumes fails if a container
// starts meanwhile, so it is selected only if no volume is mounted and snapshots would take more than half of the room.
func (s *Server) prepareSource(ctx context.Context, names []string) (backupSource, error) {
	need, have, err := s.spaceOfCopies(ctx, names)
	if err != nil {
		return fromCopies, err
	}
	d, err := s.disk()
	if err != nil {
		return fromCopies, err
	}
	inUse := slices.ContainsFunc(names, volume.Lender{Store: s.Volumes}.Mounted)
	if !inUse && need > (d.room()+have)/2 {
		return fromVolumes, nil
	}
	if need <= have {
		return fromCopies, nil
	}
	if d, err = s.makeRoom(ctx, need-have, spareBackup); err == nil && need-have > d.room() && !s.compresses() {
		d.copies += have // need includes the last backup's copies, so the message counts them as free
		err = d.tooSmall("a snapshot of "+strings.Join(names, ", "), need, "Free some space, back it up while its services are "+
			"scaled to 0, or store a dump with "+labels.BackupCommand)
	}
	return fromCopies, err
}

// spaceOfCopies returns the bytes that snapshots of volumes need, and those that their copies from the last backup have.
func (s *Server) spaceOfCopies(ctx context.Context, names []string) (need, have int64, err error) {
	if err := os.MkdirAll(s.stills.Dir(), 0o700); err != nil {
		return 0, 0, err
	}
	for _, name := range names {
		data, err := s.Volumes.Data(name)
		if err != nil {
			return 0, 0, err
		}
		space, err := transfer.Measure(ctx, s.viewDir, data.Path, transfer.CanReflink(s.stills.Dir(), data.Path))
		if err != nil {
			return 0, 0, fmt.Errorf("volume %s: %w", name, err)
		}
		need += space
	}
	for _, c := range s.stills.List(ctx, still.All) {
		if slices.Contains(names, c.Name) {
			have += c.Space
		}
	}
	return need, have, nil
}

// measure returns the disk space that volumes need on another node.
func (s *Server) measure(ctx context.Context, volumes []cluster.TransferVolume) (total int64, err error) {
	for _, v := range volumes {
		data, err := s.Volumes.Data(v.Name)
		if err != nil {
			return 0, err
		}
		space, err := transfer.Measure(ctx, s.viewDir, data.Path, false)
		if err != nil {
			return 0, err
		}
		total += space
	}
	return total, nil
}

package raftlog

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// segmentSize is the size of the log's files. After a snapshot only a few hundred entries are
// left, so there are rarely more than two files.
const segmentSize = 8 << 20

// segments opens the files of the WAL. After a truncation at the end, the WAL closes the last file
// without an index and cannot read it after a restart (hashicorp/raft-wal issue 31; the fixed
// release needs a go-metrics older than that of raft). segments reads such files completely, like
// the last one.
type segments struct{ types.SegmentFiler }

func newSegments(dir string) segments { return segments{segment.NewFiler(dir, disk{fs.New()})} }

func (s segments) Open(info types.SegmentInfo) (types.SegmentReader, error) {
	if info.IndexStart == 0 {
		return s.RecoverTail(info)
	}
	return s.SegmentFiler.Open(info)
}

// disk accesses the files of the WAL through package faultfs.
type disk struct{ types.VFS }

func (d disk) Create(dir, name string, size uint64) (types.WritableFile, error) {
	return writable(dir, name, func() (types.WritableFile, error) { return d.VFS.Create(dir, name, size) })
}

func (d disk) OpenWriter(dir, name string) (types.WritableFile, error) {
	return writable(dir, name, func() (types.WritableFile, error) { return d.VFS.OpenWriter(dir, name) })
}

func writable(dir, name string, open func() (types.WritableFile, error)) (types.WritableFile, error) {
	path := filepath.Join(dir, name)
	if err := faultfs.Fault("open", path); err != nil {
		return nil, err
	}
	f, err := open()
	if err != nil {
		return nil, err
	}
	return &segmentFile{WritableFile: f, path: path}, nil
}

// zeroAhead is the unit in which a segment is filled with zeros before entries are written there.
const zeroAhead = 128 << 10

// segmentFile is a file of the WAL that is open for writing. The first write to a preallocated block
// changes the file's extents, so its sync must also write metadata, on most file systems through their
// journal. segmentFile therefore writes zeros ahead of the entries, and most syncs write only data.
type segmentFile struct {
	types.WritableFile
	path   string
	synced bool // the directory entry is on disk
}

// WriteAt appends b. The WAL only writes after its last commit, so the zeros replace no entry.
func (f *segmentFile) WriteAt(b []byte, at int64) (int, error) {
	if err := faultfs.Fault("write", f.path); err != nil {
		return 0, err
	}
	n, err := f.WritableFile.WriteAt(b, at)
	// The first write, and each that reaches a new unit of zeroAhead, fills the rest of that unit.
	if end := at + int64(n); err == nil && (at == 0 || at/zeroAhead != end/zeroAhead) {
		// The entries are valid without the zeros, for which a full disk may have no room.
		_, _ = f.WritableFile.WriteAt(make([]byte, zeroAhead-end%zeroAhead), end)
	}
	return n, err
}

// Sync writes the file's data to disk, without its times. The first call is left to the WAL's file,
// which also syncs the directory of a new one.
func (f *segmentFile) Sync() error {
	if err := faultfs.Fault("sync", f.path); err != nil {
		return err
	}
	if file, ok := f.WritableFile.(interface{ Fd() uintptr }); ok && f.synced {
		for {
			if err := unix.Fdatasync(int(file.Fd())); !errors.Is(err, unix.EINTR) {
				return os.NewSyscallError("fdatasync "+f.path, err)
			}
		}
	}
	err := f.WritableFile.Sync()
	f.synced = err == nil
	return err
}

package raftlog

import (
	"path/filepath"

	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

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
	return segmentFile{f, path}, nil
}

type segmentFile struct {
	types.WritableFile
	path string
}

func (f segmentFile) WriteAt(b []byte, at int64) (int, error) {
	if err := faultfs.Fault("write", f.path); err != nil {
		return 0, err
	}
	return f.WritableFile.WriteAt(b, at)
}

func (f segmentFile) Sync() error {
	if err := faultfs.Fault("sync", f.path); err != nil {
		return err
	}
	return f.WritableFile.Sync()
}

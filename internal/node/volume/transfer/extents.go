package transfer

import (
	"math"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A write to data that two files share goes to a new place on the disk. So a range that a file and its reflinked copy
// have at the same place has not changed, and need not be read.

// From linux/fiemap.h.
const (
	ioctlFiemap = 0xc020660b
	fiemapSync  = 0x1

	extentLast      = 0x1
	extentEncoded   = 0x8 // compressed, so that its place says nothing about a part of it
	extentMerged    = 0x1000
	extentShared    = 0x2000
	comparableFlags = extentLast | extentEncoded | extentMerged | extentShared
)

// fiemap is the argument of the ioctl.
type fiemap struct {
	start, length           uint64
	flags, mapped, count, _ uint32
	extents                 [512]extent
}

type extent struct {
	logical, physical, length int64
	_                         [2]uint64
	flags                     uint32
	_                         [3]uint32
}

func (e extent) end() int64 { return e.logical + e.length }

// extentReader returns the extents of a file in their order.
type extentReader struct {
	fd   int
	page fiemap
	rest []extent
	done bool
}

// newExtentReader writes the dirty pages of a file back, since they have no place yet.
func newExtentReader(fd int) *extentReader {
	r := &extentReader{fd: fd}
	r.read(0, fiemapSync)

	return r
}

// read reads the extents from an offset on. After an error there are none, so that the rest counts as changed.
func (r *extentReader) read(offset int64, flags uint32) {
	p := &r.page
	p.start, p.length = uint64(offset), math.MaxInt64
	p.flags, p.count = flags, uint32(len(p.extents))

	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(r.fd), ioctlFiemap, uintptr(unsafe.Pointer(p))); errno != 0 {
		p.mapped = 0
	}

	r.rest = p.extents[:p.mapped]
	r.done = p.mapped < p.count
}

// from returns the first extent that ends after offset. Offsets must not decrease.
func (r *extentReader) from(offset int64) (_ extent, found bool) {
	for {
		for len(r.rest) > 0 && r.rest[0].end() <= offset {
			r.rest = r.rest[1:]
		}
		if len(r.rest) > 0 {
			return r.rest[0], true
		}
		if r.done {
			return extent{}, false
		}

		r.read(offset, 0)
	}
}

// sharing compares the extents of a file with those of its copy.
type sharing struct{ source, copy *extentReader }

// at reports whether the files share their data at offset, and up to where that answer holds.
func (s sharing) at(offset int64) (shared bool, until int64) {
	a, inSource := s.source.from(offset)
	b, inCopy := s.copy.from(offset)
	if !inSource || !inCopy {
		return false, math.MaxInt64
	}
	if start := max(a.logical, b.logical); start > offset {
		return false, start
	}

	until = min(a.end(), b.end())
	flags := a.flags | b.flags
	switch {
	case flags&^comparableFlags != 0:
		return false, until
	case flags&extentEncoded != 0:
		return a.logical == b.logical && a.physical == b.physical && a.length == b.length, until
	}

	return a.physical-a.logical == b.physical-b.logical, until
}

package transfer

import (
	"errors"
	"os"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"
)

const (
	blockSize  = 32 << 10  // has one hash
	readSize   = 256 << 10 // is read at once
	windowSize = 8 << 20   // is written back or cloned at once, which cannot be interrupted
)

// content is a regular file while it is read.
type content struct {
	*walker
	fd        int
	exists    bool    // the destination has the blocks of the previous manifest
	writeBack bool    // dirty pages must be written back before they are read
	clone     bool    // the file is large enough for a reflink to be faster than a copy
	shared    sharing // zero unless the destination has a reflinked copy of the file
}

// regular handles a regular file that may have changed.
//
// A write through a mapping updates the ctime only if the page is clean. So the version covers later writes only if
// each page was clean at some time after the file's status was read and before the page is read.
func (w *walker) regular(f *file, e entry) error {
	fd, err := f.open(unix.O_RDONLY)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	a, err := w.attrs(fd, f.stat)
	if err != nil {
		return markVanished(err)
	}

	size := e.version.size
	if f.old.describes(e) {
		w.stats.Rechecked += size
	}
	if e.recheck, err = w.nextRecheck(fd, f, e); err != nil {
		return err
	}

	// Mapped writes may go unnoticed if the file system does not track them, or if the file has dirty pages in a still
	// pass, which does not write them back. The next pass then reads the file again.
	e.reread = e.reread || !w.tracksMmap || w.still && !isClean(fd, size)
	w.after.entry(e)
	c := content{walker: w, fd: fd, exists: f.old.typ == unix.S_IFREG, writeBack: !e.reread && !w.still, clone: size > blockSize}
	if c.exists {
		err = w.change(operation{code: opOpen})
	} else {
		err = w.replace(f, operation{code: opCreate})
	}
	if err != nil {
		return err
	}

	if c.exists && c.clone && w.cloner != nil {
		c.shared = sharing{newExtentReader(fd), newExtentReader(w.cloner.file)}
	}
	if w.known.isOpen() {
		err = c.sendKnown()
	} else {
		size, err = c.scan(size)
	}
	if err != nil {
		return err
	}

	w.after.block(block{}) // ends the blocks of the file
	if err := w.emit(operation{code: opClose, length: size}); err != nil {
		return err
	}
	return w.change(operation{code: opSetAttrs, attrs: a})
}

// isClean reports whether a file is known to have no dirty page. That needs Linux 6.5, and takes too long for very
// large files.
func isClean(fd int, size int64) bool {
	var st unix.Cachestat_t
	return size <= 1<<30 && unix.Cachestat(uint(fd), &unix.CachestatRange{}, &st, 0) == nil && st.Dirty == 0
}

// record adds a block to the next manifest.
func (w *walker) record(b block) {
	w.after.block(b)
	if b.kind != holeBlock {
		w.stats.Size += b.length
	}
	if b.kind == dataBlock {
		w.stats.Space += onDisk(b.length)
	}
}

// scan handles the first size bytes of the file. It returns their number, which is smaller if the file shrank.
func (c content) scan(size int64) (offset int64, err error) {
	for offset < size {
		start, end, err := nextData(c.fd, offset, size)
		if err != nil {
			return 0, err
		}
		if start > offset {
			if err := c.hole(block{kind: holeBlock, offset: offset, length: start - offset}); err != nil {
				return 0, err
			}
		}
		for offset = start; offset < end; {
			kept, until := c.sharedBlock(offset, end)
			if kept.length > 0 {
				c.record(kept)
				offset = until
				continue
			}

			want := span(offset, until, windowSize)
			n, err := c.window(offset, want)
			if offset += n; err != nil || n < want {
				return offset, err
			}
		}
	}
	return size, nil
}

// hole records a hole, and punches it into the destination unless that has it.
func (c content) hole(b block) error {
	c.record(b)
	if !c.exists || c.before.has(b) {
		return nil
	}

	return c.emit(operation{code: opPunch, offset: b.offset, length: b.length})
}

// sharedBlock returns the block from offset on that the destination still shares with the file, and its end. If there
// is none, the block is zero and the data up to until has changed.
func (c content) sharedBlock(offset, end int64) (_ block, until int64) {
	if c.shared.source == nil {
		return block{}, end
	}

	shared, until := c.shared.at(offset)
	until = min(until, end)
	old := c.before.blockAt(offset)
	if !shared || old.kind != clonedBlock {
		return block{}, until
	}

	until = min(until, old.end())

	return block{kind: clonedBlock, offset: offset, length: until - offset, hash: old.hash}, until
}

// sendKnown handles a file whose blocks the known manifest lists. It reads only those that the destination may lack.
func (c content) sendKnown() error {
	for ; c.known.block.length > 0; c.known.nextBlock() {
		b := c.known.block
		if b.kind == holeBlock {
			if err := c.hole(b); err != nil {
				return err
			}
			continue
		}

		c.record(b)
		if c.exists && c.before.has(b) {
			continue
		}

		n, err := c.read(b.offset, b.length)
		if err != nil {
			return err
		}
		if n < b.length {
			return errNotAsKnown
		}
	}

	return c.known.err()
}

// span returns the distance from offset to the next multiple of unit, or to end if that comes first.
func span(offset, end, unit int64) int64 { return min(end-offset, unit-offset%unit) }

// nextData returns the first range of data from offset to size. If there is none, start and end are size.
func nextData(fd int, offset, size int64) (start, end int64, err error) {
	if start, err = unix.Seek(fd, offset, unix.SEEK_DATA); err == nil {
		end, err = unix.Seek(fd, start, unix.SEEK_HOLE)
	}
	if errors.Is(err, unix.ENXIO) {
		return size, size, nil
	}
	// The range is never empty, so that a scan advances even if the data was just removed.
	return min(start, size), min(max(end, start+1), size), os.NewSyscallError("lseek", err)
}

// window handles a range of data. It returns its length, which is smaller if the file shrank.
func (c content) window(start, length int64) (int64, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	if c.writeBack {
		if err := unix.SyncFileRange(c.fd, start, length, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
			return 0, os.NewSyscallError("sync_file_range", err)
		}
	}
	if c.clone && c.cloner != nil {
		switch err := c.cloner.clone(c.fd, start, length); {
		case err == nil:
			c.record(block{kind: clonedBlock, length: length, hash: c.stamp})
			c.stats.Modified = true
			return length, nil
		case errors.Is(err, errors.ErrUnsupported), errors.Is(err, unix.EXDEV), errors.Is(err, unix.ENOTTY):
			c.cloner = nil // reflinks are not possible: copy for the rest of the pass
		case !errors.Is(err, unix.EINVAL): // EINVAL: the range is not aligned, or the size changed
			return 0, err
		}
	}

	return c.read(start, length)
}

// read reads a range of data, and emits what the destination lacks of it. Its result is that of window.
func (c content) read(start, length int64) (int64, error) {
	offset, end := start, start+length
	for offset < end {
		if err := c.ctx.Err(); err != nil {
			return 0, err
		}
		n, err := unix.Pread(c.fd, c.buf[:span(offset, end, readSize)], offset)
		if err != nil || n == 0 {
			return offset - start, os.NewSyscallError("read", err)
		}
		if err := c.blocks(offset, c.buf[:n]); err != nil {
			return 0, err
		}
		offset += int64(n)
	}
	return length, nil
}

// blocks records the blocks of data, and emits each run of them that the destination does not have.
func (c content) blocks(offset int64, data []byte) error {
	var run int64 // where the current run begins in data
	write := func(end int64) error {
		if end == run {
			return nil
		}
		c.stats.Changed += end - run
		c.stats.Modified = true
		return c.emit(operation{code: opWrite, offset: offset + run, data: data[run:end]})
	}
	size := int64(len(data))
	for i := int64(0); i < size; {
		n := span(offset+i, offset+size, blockSize)
		var hash xxhash.Digest
		hash.ResetWithSeed(c.seed)
		_, _ = hash.Write(data[i : i+n])
		b := block{offset: offset + i, length: n, hash: hash.Sum64()}
		if !c.known.isOpen() {
			c.record(b)
		}
		if c.exists && c.before.has(b) {
			if err := write(i); err != nil {
				return err
			}
			run = i + n
		}
		i += n
	}
	return write(size)
}

// Package transfer copies the directory tree of a volume incrementally, over a one-way stream or locally.
//
// A walker compares the source with a manifest, which describes what the previous pass left in the destination,
// and turns the differences into operations. A destination applies them, directly or after they crossed a stream.
// Files are matched by path, so a renamed file is copied again. Access times and inode flags are not copied.
package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"strings"
	"time"
)

const (
	// maxDepth limits the nesting of directories, each of which takes a descriptor.
	maxDepth = 2048

	// minAge is how old a ctime must be for a later write to change it, given the kernel's coarse clock. It says
	// nothing about the end of earlier writes; see recheck.
	minAge = time.Second

	// hotAge is for how long after a change a file is expected to change again.
	hotAge = 10 * time.Second
)

// Pass is one pass over a tree. After a pass that failed, except with ErrNotStill, its manifest must be discarded, and
// Describe must replace it if the destination is used again.
type Pass struct {
	// Point is an empty directory for the mounts of a rootfs.View. Simulations, which are not root, leave it empty.
	Point  string
	Source string // the directory to read; a running container may change it at any time
	// Before is the manifest file that the previous complete pass to the same destination wrote. If it is
	// empty, the destination must be empty. After is where this pass writes its own.
	Before, After string
	// Still means that nothing writes to Source during this pass (its containers are frozen or stopped), and
	// that the pass must be as short as possible.
	Still bool
	// SkipHot leaves the files that keep changing to the still pass that follows, which would read them again.
	SkipHot bool
	// Known is the manifest of the Copy that has made Source, or "". With it, only the blocks that are sent are read.
	Known string
	// Settled is the manifest of other passes over Source, or "". Files that those no longer compare have no write
	// under way, which spares a still pass reading them again.
	Settled string
}

// ErrNotStill means that the source has changed during a still pass. Copy has completed all the same, so its manifest
// is valid.
var ErrNotStill = errors.New("changed while it was copied")

// Stats describes a tree and what a pass copied of it.
type Stats struct {
	Files   int64 // names in the whole tree, of all types
	Size    int64 // bytes of data in the whole tree, without holes and further hard links
	Changed int64 // bytes of data sent or written; reflinks do not count
	Space   int64 // estimate of the disk space that the destination does not share with the source
	// Rechecked is the size of the files that were compared only because a write to them may have been under way.
	Rechecked int64
	// Modified is false if the source was still what the previous pass had found when this one began.
	Modified bool
	CPU      time.Duration
}

// Send writes the changes since Before to w, for Receive. It does not wait for a blocked Write when it fails or
// ctx ends, so the caller must then close w.
func (p Pass) Send(ctx context.Context, w io.Writer) (Stats, error) {
	return p.send(ctx, w, minAge)
}

func (p Pass) send(ctx context.Context, w io.Writer, minAge time.Duration) (Stats, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := newEncoder(ctx, w, streamFormat)
	stats, err := p.run(ctx, &walker{emit: out.operation, minAge: minAge}, "", (*walker).walk)
	if err != nil {
		return stats, err
	}
	return stats, out.close()
}

// Copy applies the changes since Before to the existing directory dest, with reflinks where the file system has
// them. It does not sync.
func (p Pass) Copy(ctx context.Context, dest string) (Stats, error) {
	return p.copy(ctx, dest, minAge)
}

func (p Pass) copy(ctx context.Context, dest string, minAge time.Duration) (Stats, error) {
	// A range that is unchanged counts as cloned without an attempt, so support for reflinks must be known beforehand.
	reflinks := CanReflink(dest, p.Source)
	return p.run(ctx, &walker{minAge: minAge, stamp: rand.Uint64()}, dest, func(w *walker) error {
		d, err := openDestination(ctx, w.trees)
		if err != nil {
			return err
		}
		defer d.close()
		if w.emit = d.apply; reflinks {
			w.cloner = d
		}
		return w.walk()
	})
}

// Describe writes a manifest of what is in dest, which nothing else changes. A pass with it as Before reads all files of
// its source, and copies only the blocks that differ.
func Describe(ctx context.Context, point, dest, manifest string) (Stats, error) {
	// No file is old enough to be trusted, since its inode and ctime say nothing about the source.
	w := &walker{emit: func(operation) error { return nil }, minAge: math.MaxInt64 / 2}
	return Pass{Point: point, Source: dest, After: manifest, Still: true}.run(ctx, w, "", (*walker).walk)
}

// run gives w its manifests and calls walk in a view of the source and of dest, which may be empty.
func (p Pass) run(ctx context.Context, w *walker, dest string, walk func(*walker) error) (Stats, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.ctx, w.still, w.skipsHot = ctx, p.Still, p.SkipHot

	var err error
	if w.before, err = openManifest(ctx, p.Before); err != nil {
		return Stats{}, err
	}
	defer w.before.close()
	if w.known, err = openManifest(ctx, p.Known); err != nil {
		return Stats{}, err
	}
	defer w.known.close()
	if w.settled, err = openManifest(ctx, p.Settled); err != nil {
		w.settled = &manifestReader{} // it only saves time
	}
	defer w.settled.close()

	// After gets a new inode, since it may be the same file as Before.
	if err := os.Remove(p.After); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Stats{}, err
	}
	after, err := os.OpenFile(p.After, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return Stats{}, err
	}
	defer after.Close()
	w.after = newEncoder(ctx, after, manifestFormat)

	w.stats.CPU, err = trees{source: p.Source, dest: dest}.within(p.Point, func(t trees) error {
		w.trees = t
		return walk(w)
	})
	if err != nil {
		return w.stats, err
	}
	if err := w.after.close(); err != nil {
		return w.stats, err
	}
	return w.stats, cmp.Or(after.Close(), w.notStill)
}

// Receive applies one pass to the existing directory dest, which no container uses; it reads nothing after that
// pass and does not sync. It does not wait for a blocked Read when it fails or ctx ends, so the caller must then
// close r.
func Receive(ctx context.Context, point, dest string, r io.Reader) error {
	_, err := receive(ctx, point, dest, r, false)
	return err
}

// Replay is like Receive, but dest may have any part of the same pass already. It returns the CPU time that it took.
func Replay(ctx context.Context, point, dest string, journal io.Reader) (time.Duration, error) {
	return receive(ctx, point, dest, journal, true)
}

func receive(ctx context.Context, point, dest string, r io.Reader, replays bool) (time.Duration, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in := newDecoder(ctx, r, streamFormat)

	return trees{dest: dest}.within(point, func(t trees) error {
		d, err := openDestination(ctx, t)
		if err != nil {
			return err
		}
		defer d.close()

		d.writeBack, d.replays = true, replays
		for len(d.dirs) > 0 {
			op, err := in.operation()
			if err != nil {
				return err
			}
			if err := d.apply(op); err != nil {
				return fileError(append(d.path, d.name), err)
			}
		}

		return in.close()
	})
}

// fileError adds the path of a file in the tree to an error, shortened if it is very long.
func fileError(names []string, err error) error {
	path := strings.Join(names, "/")
	if len(path) > 400 {
		path = path[:200] + "..." + path[len(path)-200:]
	}
	return fmt.Errorf("file %q: %w", "/"+path, err)
}

// Package still keeps the copies of volumes that backups and standbys are made from. A copy stays between two passes,
// so that the next one only copies what has changed.
package still

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/volume/transfer"
)

// Copies are the snapshots of a host. Update, Send, SetSnapshot and Remove need the Lock of their volumes, and Hold
// is for one goroutine at a time. The other methods may be called at any time.
type Copies struct {
	// Root is on the file system of the volumes.
	Root string
	// RunDir is cleared by a reboot. A copy is only trusted while it has a mark there, since it is never synced.
	RunDir string
	// Point is an empty directory; see transfer.Pass.
	Point string

	dropping  sync.Mutex // held by Drop, so that Hold and Lock wait for it
	hold      atomic.Pointer[hold]
	locks     keylock.Keyed
	locked    sync.Map // of struct{}, by volume
	snapshots sync.Map // of Snapshot, by volume
}

// Snapshot says that copies were completed in one freeze.
type Snapshot struct {
	ID string
	At time.Time // the last time at which the volumes are known to have been the same
}

// SetSnapshot records that the copies of volumes are a snapshot, until an Update changes them.
func (c *Copies) SetSnapshot(names []string, s Snapshot) {
	for _, name := range names {
		c.snapshots.Store(name, s)
	}
}

// Snapshot returns the snapshot that the copies of volumes are, or a zero one.
func (c *Copies) Snapshot(names []string) (common Snapshot) {
	for _, name := range names {
		value, _ := c.snapshots.Load(name)
		s, found := value.(Snapshot)
		if !found || common.ID != "" && s.ID != common.ID {
			return Snapshot{}
		}
		if common.ID == "" || s.At.Before(common.At) {
			common = s
		}
	}

	return common
}

// Lock waits until nothing else works on the copies of volumes, and keeps Drop from them.
func (c *Copies) Lock(ctx context.Context, names []string) (unlock func(), err error) {
	release, err := c.locks.LockAll(ctx, names)
	if err != nil {
		return nil, err
	}

	c.dropping.Lock()
	defer c.dropping.Unlock()
	for _, name := range names {
		c.locked.Store(name, struct{}{})
	}

	return func() {
		for _, name := range names {
			c.locked.Delete(name)
		}
		release()
	}, nil
}

// hold names the copies that a backup uses.
type hold struct {
	names []string
	until time.Time // if it is zero, the hold does not expire
}

// Hold keeps Drop from the copies of names, and ends the former hold. If until is not zero, the hold ends then.
func (c *Copies) Hold(names []string, until time.Time) {
	c.dropping.Lock()
	defer c.dropping.Unlock()
	c.hold.Store(&hold{names, until})
}

func (c *Copies) held(name string) bool {
	if _, locked := c.locked.Load(name); locked {
		return true
	}

	h := c.hold.Load()
	return h != nil && slices.Contains(h.names, name) && (h.until.IsZero() || time.Now().Before(h.until))
}

// Copy describes the copy of a volume.
type Copy struct {
	Name     string
	Space    int64 // see transfer.Stats
	LastUsed time.Time
	Held     bool
}

// Selection says which copies List returns.
type Selection bool

// The selections.
const (
	All    Selection = true
	Unheld Selection = false // those that no backup uses
)

// List returns copies, the least recently used first.
func (c *Copies) List(ctx context.Context, which Selection) (list []Copy) {
	entries, _ := os.ReadDir(c.Dir()) // the first copy creates it
	for _, e := range entries {
		item := Copy{Name: e.Name(), Held: c.held(e.Name())}
		if item.Held && which == Unheld {
			continue
		}
		dest, _, mark := c.files(item.Name)
		if st, err := os.Stat(mark); err == nil {
			item.LastUsed = st.ModTime()
		}
		text, _ := os.ReadFile(mark)
		if _, err := fmt.Sscan(string(text), &item.Space); err != nil { // it is incomplete
			item.Space, _ = transfer.Measure(ctx, c.Point, dest, transfer.CanReflink(c.Root, dest)) // it may just be removed
		}
		list = append(list, item)
	}
	slices.SortStableFunc(list, func(a, b Copy) int { return a.LastUsed.Compare(b.LastUsed) })
	return list
}

// markFormat is the content of a mark, with the space of its copy. The number is raised when the copies of earlier
// releases cannot be trusted, so that each is made anew and its standby is compared with it in full.
const markFormat = "%d format 2"

// Complete reports whether the last Update of a copy has gone through the whole volume, and the copy is still there.
func (c *Copies) Complete(name string) bool {
	_, _, mark := c.files(name)
	text, _ := os.ReadFile(mark)
	_, err := fmt.Sscanf(string(text), markFormat, new(int64))

	return err == nil
}

// Manifest returns the file for transfer.Pass.Settled in other passes over a volume, or "".
func (c *Copies) Manifest(name string) string {
	if !c.Complete(name) {
		return ""
	}

	_, manifest, _ := c.files(name)
	return manifest
}

// Drop deletes the copy of a volume unless it is held, and reports whether it has.
func (c *Copies) Drop(name string) (bool, error) {
	c.dropping.Lock()
	defer c.dropping.Unlock()
	if c.held(name) {
		return false, nil
	}
	err := c.Remove(name)
	return err == nil, err
}

// Dir returns the directory that has a copy under the name of each volume.
func (c *Copies) Dir() string { return filepath.Join(c.Root, "volumes") }

// files returns the paths of a volume's copy, of its manifest and of its mark.
func (c *Copies) files(name string) (copy, manifest, mark string) {
	key := fmt.Sprintf("%x", sha256.Sum256([]byte(name)))
	return filepath.Join(c.Dir(), name), filepath.Join(c.Root, key), filepath.Join(c.RunDir, key)
}

// Mode says what happens to a volume during an Update.
type Mode int

// The modes.
const (
	Running      Mode = iota // containers may write to it
	BeforeFreeze             // the same, and an Update with Frozen follows at once
	Frozen                   // nothing writes to it
)

// Update brings the copy of a volume up to date.
func (c *Copies) Update(ctx context.Context, name, source string, mode Mode) (stats transfer.Stats, err error) {
	defer func() {
		if err != nil || stats.Modified {
			c.snapshots.Delete(name)
		}
	}()

	dest, manifest, mark := c.files(name)
	pass := transfer.Pass{
		Point: c.Point, Source: source, Before: manifest, After: manifest + ".new", Still: mode == Frozen, SkipHot: mode == BeforeFreeze,
	}
	// The mark is removed for the time of the pass. If there is none, the copy cannot be trusted and is made anew.
	if !c.Complete(name) || os.Remove(mark) != nil {
		pass.Before = ""
		if err := errors.Join(c.Remove(name), os.MkdirAll(dest, 0o700), os.MkdirAll(c.RunDir, 0o700)); err != nil {
			return transfer.Stats{}, err
		}
	}

	stats, err = pass.Copy(ctx, dest)
	if err != nil && !errors.Is(err, transfer.ErrNotStill) {
		return stats, err
	}
	if err := os.Rename(pass.After, manifest); err != nil {
		return stats, err
	}

	return stats, errors.Join(err, os.WriteFile(mark, fmt.Appendf(nil, markFormat, stats.Space), 0o600))
}

// Remove deletes the copy of a volume.
func (c *Copies) Remove(name string) (err error) {
	c.snapshots.Delete(name)

	dest, manifest, mark := c.files(name)
	for _, path := range []string{mark, manifest, manifest + ".new", c.sentDir(name), dest} {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// maxUnused is how long a copy is kept without a backup. It covers a weekly schedule.
const maxUnused = 8 * 24 * time.Hour

// Sweep deletes the copies that are incomplete or unused, and those of volumes that do not exist.
func (c *Copies) Sweep(exists func(name string) bool) error {
	entries, err := os.ReadDir(c.Dir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		_, _, mark := c.files(e.Name())
		if st, statErr := os.Stat(mark); statErr != nil || time.Since(st.ModTime()) > maxUnused || !exists(e.Name()) {
			_, dropErr := c.Drop(e.Name())
			err = errors.Join(err, dropErr)
		}
	}
	return err
}

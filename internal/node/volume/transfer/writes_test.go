//go:build root

package transfer

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

// From linux/fs.h.
const ioctlFreeze, ioctlThaw = 0xc0045877, 0xc0045878

const loopMajor = 7

// heldDisk is a pair on XFS, whose disk is a file in another file system. Freezing that holds all writes.
type heldDisk struct {
	*pair
	outer, table *os.File
}

// newHeldDisk returns a pair whose source has a table that is open for direct writes, and that all passes have seen.
func newHeldDisk(t *testing.T) heldDisk {
	outer := mount(t, "ext4")
	d := heldDisk{pair: newPair(t, mountImage(t, filepath.Join(outer, "image"), "xfs"), true)}
	d.holes = false
	d.write("table", 0, noise(1, 1<<20))

	var err error
	d.outer, err = os.Open(outer)
	check(t, err)
	t.Cleanup(func() { d.outer.Close() })

	st, err := stat(int(d.outer.Fd()), "")
	check(t, err)
	if isOwn := st.Dev_major == loopMajor && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0; !isOwn {
		t.Fatalf("%s is no file system of this test, and must not be frozen", outer)
	}

	d.table, err = os.OpenFile(d.at("table"), os.O_RDWR|unix.O_DIRECT, 0)
	check(t, err, d.table.Sync())
	t.Cleanup(func() { d.table.Close() })

	age()
	d.pass(false)
	d.finish()
	d.pass(false)

	return d
}

// duringWrite calls do after a direct write to the table has begun, and returns when that write is on the disk. The
// disk holds the write until do returns, or for two seconds if do waits for the disk.
func (d heldDisk) duringWrite(do func()) {
	page, err := unix.Mmap(-1, 0, 16<<10, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON) // is aligned
	check(d, err)
	defer func() { check(d, unix.Munmap(page)) }()
	copy(page, noise(2, len(page)))

	before, err := stat(int(d.table.Fd()), "")
	check(d, err, unix.Syncfs(int(d.table.Fd())), unix.IoctlSetInt(int(d.outer.Fd()), ioctlFreeze, 0))
	thaw := sync.OnceFunc(func() { _ = unix.IoctlSetInt(int(d.outer.Fd()), ioctlThaw, 0) })
	defer thaw()
	time.AfterFunc(2*time.Second, thaw)

	written := make(chan error, 1)
	go func() {
		_, err := d.table.WriteAt(page, 512<<10)
		written <- err
	}()
	for now := before; now.Ctime == before.Ctime && len(written) == 0; age() {
		now, err = stat(int(d.table.Fd()), "")
		check(d, err)
	}

	do()
	thaw()
	check(d, <-written, d.table.Sync())
}

func TestASnapshotHasAWriteThatTheDiskHasHeld(t *testing.T) {
	d := newHeldDisk(t)
	d.duringWrite(func() { d.pass(false) })
	d.write("checkpoint", 0, []byte("the page is written"))
	d.finish()
}

// A freeze does not wait for asynchronous writes.
func TestTheNextSyncHasAWriteThatOutlastsTheFreeze(t *testing.T) {
	for name, passes := range map[string][]bool{"one sync": {false, true}, "two syncs": {false, true, false}} {
		t.Run(name, func(t *testing.T) {
			d := newHeldDisk(t)
			d.duringWrite(func() {
				for _, still := range passes {
					d.pass(still)
				}
			})

			d.pass(false)
			if diff := cmp.Diff(describe(d, d.Source, false), describe(d, d.dest, false)); diff != "" {
				t.Errorf("the trees differ (-source +destination):\n%s", diff)
			}
		})
	}
}

// withOpenFile returns a pair whose source has a closed file, and one that is open for writing.
func withOpenFile(t *testing.T) *pair {
	p := newPair(t, mount(t, "ext4"), true)
	p.write("a/closed", 0, noise(1, 1<<20))
	p.write("a/open", 0, noise(2, 1<<20))

	f, err := os.OpenFile(p.at("a/open"), os.O_RDWR, 0)
	check(t, err, f.Sync())
	t.Cleanup(func() { f.Close() })
	age()

	return p
}

func TestOnlyAnOpenFileIsComparedUnderTheFreezeAndOnceMore(t *testing.T) {
	p := withOpenFile(t)
	p.pass(false)

	for i, step := range []struct{ still, reads bool }{
		{false, false}, {true, true}, {false, true}, {false, false}, {true, false},
	} {
		var stats Stats
		names := opened(t, p.at("a"), func() { stats = p.pass(step.still) })
		if strings.Contains(names, "closed") || strings.Contains(names, "open") != step.reads || stats.Modified {
			t.Errorf("pass %d has opened %q, and found %+v", i, names, stats)
		}
	}
}

func TestAMoveDoesNotCompareAgainWhatSyncsHaveSettled(t *testing.T) {
	syncs := withOpenFile(t)

	for _, step := range []struct {
		still     bool
		rechecked int64
	}{{false, 1 << 20}, {true, 1 << 20}, {false, 0}} {
		syncs.pass(step.still)

		move := newPair(t, t.TempDir(), false)
		move.Source, move.Settled = syncs.Source, syncs.After
		move.pass(false)
		if stats := move.finish(); stats.Rechecked != step.rechecked {
			t.Errorf("its last pass has compared %d bytes again, want %d", stats.Rechecked, step.rechecked)
		}
	}
}

func TestAStillPassReportsAVanishedFileAndLeavesAValidManifest(t *testing.T) {
	p := newPair(t, mount(t, ""), true)
	for _, name := range []string{"a", "b", "c"} {
		p.write(name, 0, []byte(name))
	}

	p.Still = true
	_, err := p.run(t.Context(), &walker{}, p.dest, func(w *walker) error {
		d, err := openDestination(w.ctx, w.trees)
		if err != nil {
			return err
		}
		defer d.close()

		w.emit = func(op operation) error {
			var removing sync.WaitGroup // another thread, since this one sees the source read-only
			removing.Go(func() { _ = os.Remove(p.at("b")) })
			removing.Wait()
			return d.apply(op)
		}
		return w.walk()
	})
	wantError(t, err, `"/b": `+ErrNotStill.Error())

	p.Before = p.After
	p.finish()
}

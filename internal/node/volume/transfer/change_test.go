//go:build root

package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestOnlyChangedBlocksAreCopied(t *testing.T) {
	eachPair(t, func(p *pair) {
		p.write("large", 0, noise(1, 20<<20))
		p.write("other", 0, noise(2, 1<<20))
		age()
		p.pass(false)
		p.write("large", 9<<20, []byte("change"))
		stats, want := p.finish(), int64(blockSize)
		if strings.HasSuffix(p.Name(), "xfs") {
			want = 0
		}
		if stats.Changed != want || stats.Size != 21<<20 || p.sent > blockSize+1000 {
			p.Errorf("%+v and %d bytes sent, want %d changed", stats, p.sent, want)
		}
	}, "send", "copy ext4", "copy xfs")
}

func TestCopyReadsWhereXFSHasNoReflinks(t *testing.T) {
	p := newPair(t, mount(t, "xfs", "-m", "reflink=0"), true)
	p.populate()
	p.finish()
}

// opened returns the names of the files in dir that are opened while do runs.
func opened(t testing.TB, dir string, do func()) string {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	check(t, err)
	defer unix.Close(fd)
	_, err = unix.InotifyAddWatch(fd, dir, unix.IN_OPEN)
	check(t, err)
	do()
	events := make([]byte, 64<<10)
	n, _ := unix.Read(fd, events)
	return string(events[:max(n, 0)])
}

func TestOnlyFilesWithARecentCtimeAreReadAgain(t *testing.T) {
	for minAge, want := range map[time.Duration]bool{testAge: false, time.Hour: true} {
		p := newPair(t, mount(t, "ext4"), false)
		p.minAge = minAge
		p.write("file", 0, []byte("data"))
		check(t, unix.Mkfifo(p.at("fifo"), 0o666))
		age()
		p.pass(false)
		names := opened(t, p.Source, func() { p.pass(true) })
		if strings.Contains(names, "file") != want || strings.Contains(names, "fifo") {
			t.Errorf("with a minimum age of %v, the second pass opened %q", minAge, names)
		}
	}
}

func TestMappedWritesAreNotMissed(t *testing.T) {
	eachPair(t, func(p *pair) {
		p.write("file", 0, noise(1, 1<<20))
		f, err := os.OpenFile(p.at("file"), os.O_RDWR, 0)
		check(p, err)
		defer f.Close()
		data, err := unix.Mmap(int(f.Fd()), 0, 1<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		check(p, err)
		defer func() { check(p, unix.Munmap(data)) }()
		for _, still := range []bool{false, true, false} {
			check(p, f.Sync())
			data[5000]++ // makes the page dirty
			age()
			p.pass(still)
			data[5000]++ // leaves the times alone if the page is still dirty
			p.finish()
		}
	}, "send ext4", "send xfs", "send btrfs", "send tmpfs", "copy ext4", "copy xfs", "copy btrfs")
}

func TestAFileMayChangeWhileItIsRead(t *testing.T) {
	for name, change := range map[string]func(path string) error{
		"overwritten": func(path string) error { return errors.Join(writeAt(path, 0, []byte("new")), setMtime(path, 1, 0)) },
		"shrinks":     func(path string) error { return os.Truncate(path, 100) },
		"grows":       func(path string) error { return writeAt(path, 5<<20, []byte("new")) },
		"vanishes":    os.Remove,
		"becomes a FIFO": func(path string) error {
			return errors.Join(os.Remove(path), unix.Mkfifo(path, 0o600))
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t, mount(t, ""), false)
			for _, name := range []string{"a", "b"} { // a is being read, b is only listed
				p.write(name, 0, noise(1, 4<<20))
				check(t, setMtime(p.at(name), 1, 0))
			}
			age()
			var err error
			p.onSend = func() { p.onSend, err = nil, errors.Join(change(p.at("a")), change(p.at("b"))) }
			p.pass(false)
			check(t, err)
			p.finish()
		})
	}
}

// Each type of file takes other extended attributes, so that those of another file would fail the pass.
func TestFilesOfDifferentTypesMaySwapNamesDuringAPass(t *testing.T) {
	p := newPair(t, mount(t, ""), true)
	names := []string{p.at("a"), p.at("b"), p.at("c"), p.at("d")}
	check(t, writeAt(names[0], 0, []byte("data")), os.Mkdir(names[1], 0o755), unix.Mkfifo(names[2], 0o600), os.Symlink("missing", names[3]))
	check(t, unix.Setxattr(names[0], "user.a", []byte("a"), 0), unix.Setxattr(names[1], defaultACL, acl(1), 0),
		unix.Setxattr(names[2], accessACL, acl(1), 0))
	ctx, stop := context.WithCancel(t.Context())
	var swapping sync.WaitGroup
	swapping.Go(func() {
		for r := rand.New(rand.NewPCG(1, 0)); ctx.Err() == nil; {
			_ = unix.Renameat2(unix.AT_FDCWD, names[r.IntN(4)], unix.AT_FDCWD, names[r.IntN(4)], unix.RENAME_EXCHANGE)
		}
	})
	var err error
	for i := 0; i < 100 && err == nil; i++ {
		_, err = p.try(ctx, false)
	}
	stop()
	swapping.Wait()
	check(t, err)
	p.finish()
}

func TestCopyKeepsTheInodeAndCtimeOfUnchangedFiles(t *testing.T) {
	eachPair(t, func(p *pair) {
		identities := func() map[string]string {
			all := map[string]string{}
			for name := range describe(p, p.dest, false) {
				var st unix.Stat_t
				check(p, unix.Lstat(p.dest+name, &st))
				all[name] = fmt.Sprint(st.Ino, st.Ctim)
			}
			return all
		}
		p.minAge = time.Hour // all files are read again
		p.populate()
		p.write("changed", 0, noise(1, 1<<20))
		check(p, setMtime(p.at("changed"), 1, 0))
		p.finish()
		before := identities()
		age()
		p.write("changed", 0, []byte("new"))
		check(p, setMtime(p.at("changed"), 1, 0))
		p.pass(false)
		p.finish()
		for name, after := range identities() {
			if (after != before[name]) != (name == "/changed") {
				p.Errorf("%q: inode and ctime were %s and are %s", name, before[name], after)
			}
		}
	}, "copy", "copy xfs", "copy btrfs")
}

func wantError(t testing.TB, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestAMountPointIsAnError(t *testing.T) {
	eachPair(t, func(p *pair) {
		check(p, os.MkdirAll(p.at("a/point"), 0o755), unix.Mount(p.dest, p.at("a/point"), "", unix.MS_BIND, ""))
		defer func() { check(p, unix.Unmount(p.at("a/point"), unix.MNT_DETACH)) }()
		_, err := p.try(p.Context(), false)
		wantError(p, err, `"/a/point": it is a mount point`)
	}, "send", "copy")
}

func TestLongPaths(t *testing.T) {
	p := newPair(t, mount(t, "tmpfs"), false)
	source, err := os.OpenRoot(p.Source)
	check(t, err)
	defer source.Close()
	dest, err := os.OpenRoot(p.dest)
	check(t, err)
	defer dest.Close()
	dir := strings.Repeat(strings.Repeat("d", 255)+"/", 20)
	check(t, source.MkdirAll(dir, 0o755), source.WriteFile(dir+"f", []byte("deep"), 0o644), source.Link(dir+"f", "link"))
	p.pass(true)
	a, errA := dest.Stat(dir + "f")
	b, errB := dest.Stat("link")
	if check(t, errA, errB); !os.SameFile(a, b) || a.Size() != 4 {
		t.Error("the link or its content is missing")
	}
	check(t, source.RemoveAll(dir[:255]))
	p.finish()

	check(t, source.MkdirAll(strings.Repeat("d/", maxDepth+1), 0o755))
	_, err = p.try(t.Context(), true)
	wantError(t, err, "nested more than 2048 deep")
}

func TestThePassLeavesSpaceFree(t *testing.T) {
	for _, local := range []bool{false, true} {
		for option, text := range map[string]string{"size=20m": "is free and 1MiB must stay free", "nr_inodes=200": "inodes"} {
			p := newPair(t, mount(t, "tmpfs"), local)
			p.dest = mount(t, "tmpfs", option)
			for i := range 250 {
				p.write(fmt.Sprint(i), 0, make([]byte, 100<<10))
			}
			_, err := p.try(t.Context(), true)
			wantError(t, err, text)
			var fs unix.Statfs_t
			check(t, unix.Statfs(p.dest, &fs))
			if fs.Bavail < fs.Blocks/20 || fs.Ffree < fs.Files/20 || fs.Bavail > fs.Blocks/10 && fs.Ffree > fs.Files/10 {
				t.Errorf("%s: %d of %d blocks and %d of %d inodes are free", option, fs.Bavail, fs.Blocks, fs.Ffree, fs.Files)
			}
		}
	}
}

// countdown is a context that ends at a given call of Err.
type countdown struct {
	context.Context
	calls int
}

func (c *countdown) Err() error {
	if c.calls--; c.calls < 0 {
		return context.Canceled
	}
	return nil
}

func TestCancellationEndsTheReadingOfAFile(t *testing.T) {
	p := newPair(t, mount(t, "tmpfs"), true)
	p.write("large", 0, make([]byte, windowSize))
	fd, err := open(unix.AT_FDCWD, p.at("large"), unix.O_RDONLY)
	check(t, err)
	defer unix.Close(fd)
	w := &walker{
		ctx: &countdown{t.Context(), 3}, buf: make([]byte, readSize), after: newEncoder(t.Context(), io.Discard, ""),
		emit: func(operation) error { return nil },
	}
	if _, err := (content{walker: w, fd: fd}).scan(windowSize); !errors.Is(err, context.Canceled) || w.stats.Size > 1<<20 {
		t.Errorf("got %v after %d bytes", err, w.stats.Size)
	}
}

func TestCancellationEndsAPassWhoseStreamBlocks(t *testing.T) {
	p := newPair(t, mount(t, ""), false)
	p.write("large", 0, make([]byte, 4<<20))
	ctx, cancel := context.WithCancel(t.Context())
	_, err := p.Send(ctx, writerFunc(func([]byte) (int, error) {
		cancel()
		<-t.Context().Done()
		return 0, io.ErrClosedPipe
	}))
	if !errors.Is(err, context.Canceled) {
		t.Errorf("Send: %v", err)
	}
	r, w := io.Pipe()
	defer w.Close()
	ctx, cancel = context.WithCancel(t.Context())
	go func() {
		_, _ = w.Write([]byte{1})
		cancel()
	}()
	if err := Receive(ctx, p.Point, p.dest, r); !errors.Is(err, context.Canceled) {
		t.Errorf("Receive: %v", err)
	}
}

func TestADamagedManifestIsAnError(t *testing.T) {
	p := newPair(t, mount(t, ""), true)
	p.populate()
	p.pass(false)
	check(t, writeAt(p.Before, 60, []byte("damage")))
	_, err := p.try(t.Context(), true)
	wantError(t, err, "checksum")
}

func TestAMillionFiles(t *testing.T) {
	if os.Getenv("SKEP_LONG") != "1" {
		t.Skip("takes minutes: set SKEP_LONG=1")
	}
	p := newPair(t, mount(t, ""), false)
	p.minAge = minAge
	name := func(i int) string { return filepath.Join(fmt.Sprint(i/1000), fmt.Sprint(i)) }
	for i := range 1_000_000 {
		p.write(name(i), 0, []byte("old"))
	}
	unix.Sync()
	measure := func(still bool) Stats {
		start := time.Now()
		stats := p.pass(still)
		var usage unix.Rusage
		check(t, unix.Getrusage(unix.RUSAGE_SELF, &usage))
		t.Logf("still %v: %v, %+v, peak memory %d MB", still, time.Since(start), stats, usage.Maxrss>>10)
		return stats
	}
	measure(false)
	for i := 0; i < 1_000_000; i += 100 {
		p.write(name(i), 0, []byte("new"))
	}
	if stats := measure(true); stats.Files != 1_001_000 || stats.Changed != 30_000 {
		t.Errorf("%+v", stats)
	}
	start := time.Now()
	check(t, filepath.Walk(p.Source, func(_ string, _ os.FileInfo, err error) error { return err }))
	t.Logf("lstat of each file: %v", time.Since(start))
	p.finish()
}

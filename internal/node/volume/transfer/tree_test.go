//go:build root

package transfer

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/testenv"
)

// testAge replaces minAge. It is longer than a tick of the kernel's clock.
const testAge = 15 * time.Millisecond

// age waits until the ctimes of all earlier changes are trusted.
func age() { <-time.After(testAge + 5*time.Millisecond) }

func check(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// mount returns the root of a new file system. The empty type stands for that of the temporary directory.
func mount(t *testing.T, fstype string, options ...string) string {
	t.Helper()
	testenv.NeedRoot(t)
	dir := t.TempDir()
	switch fstype {
	case "":
		return dir
	case "tmpfs":
		check(t, unix.Mount("tmpfs", dir, "tmpfs", 0, strings.Join(options, ",")))
	default:
		return mountImage(t, filepath.Join(t.TempDir(), "image"), fstype, options...)
	}
	t.Cleanup(func() { check(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

// mountImage returns the root of a new file system in the file image.
func mountImage(t *testing.T, image, fstype string, options ...string) string {
	t.Helper()
	if _, err := exec.LookPath("mkfs." + fstype); err != nil {
		testenv.Missing(t, "needs mkfs.%s", fstype)
	}

	check(t, os.WriteFile(image, nil, 0o600), os.Truncate(image, 512<<20))
	if out, err := exec.Command("mkfs."+fstype, append(options, "-q", image)...).CombinedOutput(); err != nil {
		t.Fatalf("mkfs: %v: %s", err, out)
	}

	dir := t.TempDir()
	if out, err := exec.Command("mount", "-o", "loop", image, dir).CombinedOutput(); err != nil {
		t.Skipf("needs a loop mount of %s: %v: %s", fstype, err, out)
	}
	t.Cleanup(func() { check(t, unix.Unmount(dir, unix.MNT_DETACH)) })

	return dir
}

// pair is a source and its destination.
type pair struct {
	*testing.T
	Pass
	dest   string
	local  bool // Copy instead of Send and Receive
	holes  bool // compare the positions of holes
	minAge time.Duration
	sent   int64  // bytes in the last stream
	onSend func() // is called before each frame is sent
}

func newPair(t *testing.T, dir string, local bool) *pair {
	p := &pair{T: t, dest: filepath.Join(dir, "dest"), local: local, holes: true, minAge: testAge, Pass: Pass{
		Point: t.TempDir(), Source: filepath.Join(dir, "source"), After: filepath.Join(t.TempDir(), "manifest"),
	}}
	check(t, os.Mkdir(p.Source, 0o755), os.Mkdir(p.dest, 0o755))
	return p
}

// eachPair runs a test for setups such as "send" and "copy xfs".
func eachPair(t *testing.T, test func(*pair), setups ...string) {
	for _, setup := range setups {
		t.Run(setup, func(t *testing.T) {
			method, fstype, _ := strings.Cut(setup, " ")
			test(newPair(t, mount(t, fstype), method == "copy"))
		})
	}
}

// allowCachedHoles stops comparing holes on XFS, which reports a cached hole as data after a write near it in a
// reflinked file.
func (p *pair) allowCachedHoles() { p.holes = !strings.HasSuffix(p.Name(), "copy_xfs") }

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func (p *pair) try(ctx context.Context, still bool) (Stats, error) {
	p.Still, p.sent = still, 0
	defer func() { p.Before = p.After }()
	if p.local {
		return p.copy(ctx, p.dest, p.minAge)
	}
	r, w := io.Pipe()
	received := make(chan error, 1)
	go func() {
		err := Receive(ctx, p.Point, p.dest, r)
		r.CloseWithError(err)
		received <- err
	}()
	stats, err := p.send(ctx, writerFunc(func(frame []byte) (int, error) {
		if p.sent += int64(len(frame)); p.onSend != nil {
			p.onSend()
		}
		return w.Write(frame)
	}), p.minAge)
	w.CloseWithError(err)
	return stats, errors.Join(err, <-received)
}

func (p *pair) pass(still bool) Stats {
	p.Helper()
	stats, err := p.try(p.Context(), still)
	check(p, err)
	return stats
}

// finish runs a still pass and compares the trees.
func (p *pair) finish() Stats {
	p.Helper()
	stats := p.pass(true)
	if diff := cmp.Diff(describe(p, p.Source, p.holes), describe(p, p.dest, p.holes)); diff != "" {
		p.Fatalf("the trees differ (-source +destination):\n%s", diff)
	}
	return stats
}

func (p *pair) at(name string) string { return filepath.Join(p.Source, name) }

func (p *pair) write(name string, offset int64, data []byte) {
	p.Helper()
	check(p, os.MkdirAll(filepath.Dir(p.at(name)), 0o755), writeAt(p.at(name), offset, data))
}

func writeAt(path string, offset int64, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, offset)
	return errors.Join(err, f.Close())
}

func noise(seed, n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(data)
	return data
}

func setMtime(path string, sec, nsec int64) error {
	ts := unix.NsecToTimespec(sec*1e9 + nsec)
	return unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{ts, ts}, unix.AT_SYMLINK_NOFOLLOW)
}

// acl returns a POSIX ACL that gives a user all rights.
func acl(uid uint32) []byte {
	data := []byte{2, 0, 0, 0}
	for _, e := range [][3]uint32{{1, 6, ^uint32(0)}, {2, 7, uid}, {4, 4, ^uint32(0)}, {16, 7, ^uint32(0)}, {32, 0, ^uint32(0)}} {
		data = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(data, e[0]|e[1]<<16), e[2])
	}
	return data
}

// capability is a value of security.capability.
const capability = "\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"

// describe returns all that must be equal in two trees, by path. It shares no code with the package.
func describe(t testing.TB, root string, holes bool) map[string]string {
	t.Helper()
	all, first, buf := map[string]string{}, map[uint64]string{}, make([]byte, 64<<10)
	check(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		check(t, err, unix.Lstat(path, &st))
		name := strings.TrimPrefix(path, root)
		s := fmt.Sprintf("mode %o owner %d:%d mtime %v device %d", st.Mode, st.Uid, st.Gid, st.Mtim, st.Rdev)
		if !d.IsDir() {
			if first[st.Ino] == "" {
				first[st.Ino] = name
			}
			target, _ := os.Readlink(path)
			s += fmt.Sprintf(" size %d links %d of %q target %q", st.Size, st.Nlink, first[st.Ino], target)
		}
		if d.Type().IsRegular() {
			s += describeData(t, path, holes)
		}
		n, err := unix.Llistxattr(path, buf)
		check(t, err)
		for _, key := range slices.Sorted(strings.SplitSeq(string(buf[:n]), "\x00")) {
			if key != "" && !strings.HasPrefix(key, "trusted.SGI_") {
				n, err := unix.Lgetxattr(path, key, buf)
				check(t, err)
				s += fmt.Sprintf(" %s=%x", key, buf[:n])
			}
		}
		all[name] = s
		return nil
	}))
	return all
}

// describeData returns the ranges that are not holes, and a hash of the pages that are not zero.
func describeData(t testing.TB, path string, ranges bool) (s string) {
	f, err := os.Open(path)
	check(t, err)
	defer f.Close()
	hash, page := sha256.New(), make([]byte, 4096)
	for end := int64(0); ; {
		start, err := f.Seek(end, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return fmt.Sprintf("%s hash %.6x", s, hash.Sum(nil))
		}
		end, err = f.Seek(start, unix.SEEK_HOLE)
		check(t, err)
		if ranges {
			s += fmt.Sprintf(" %d-%d", start, end)
		}
		for ; start < end; start += 4096 {
			if n, _ := f.ReadAt(page, start); bytes.Count(page[:n], []byte{0}) < n {
				fmt.Fprintf(hash, "%d %s", start, page[:n])
			}
		}
	}
}

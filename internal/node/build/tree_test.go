package build

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	fsutilcopy "github.com/tonistiigi/fsutil/copy"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/testenv"
)

// TestTreesAreCopiedAsBuildKitCopiesThem compares copyTree with BuildKit's copier for all kinds of directory
// entries.
func TestTreesAreCopiedAsBuildKitCopiesThem(t *testing.T) {
	testenv.NeedRoot(t)
	src, ours, theirs := t.TempDir(), t.TempDir(), t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	at := func(name string) string { return filepath.Join(src, name) }
	for d := range 20 {
		must(os.MkdirAll(at(fmt.Sprintf("%d/deep/er", d)), 0o755))
		for f := range 10 {
			must(os.WriteFile(at(fmt.Sprintf("%d/deep/%d", d, f)), bytes.Repeat([]byte{byte(f)}, f*f*f*200), 0o644)) // up to 146 kB
		}
	}
	must(os.WriteFile(at("1/a name\nof two lines"), nil, 0o600))
	must(os.Link(at("3/deep/9"), at("17/linked")))
	must(os.Link(at("3/deep/9"), at("3/linked")))
	must(os.Symlink("../../outside", at("4/link")))
	must(os.Symlink("/etc", at("4/dir")))
	must(unix.Mkfifo(at("5/pipe"), 0o640))
	must(unix.Mknod(at("5/null"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))))
	must(os.Chown(at("6/deep"), 12, 34))
	must(os.Lchown(at("4/link"), 56, 78))
	must(os.Chmod(at("6/deep"), 0o750|fs.ModeSetgid))
	must(os.Chown(at("6/deep/3"), 12, 34))
	must(os.Chmod(at("6/deep/3"), 0o4511|fs.ModeSetuid))
	must(os.Chmod(at("7"), 0o1|fs.ModeSticky))
	must(unix.Setxattr(at("8/deep/1"), "trusted.skep", []byte("a"), 0))
	must(unix.Setxattr(at("8/deep"), "trusted.skep", []byte("b"), 0))
	must(filepath.WalkDir(src, func(p string, _ fs.DirEntry, err error) error {
		when := []unix.Timespec{{Sec: 7}, {Sec: int64(len(p)) * 1000, Nsec: 123456789}}
		return errors.Join(err, unix.UtimesNanoAt(unix.AT_FDCWD, p, when, unix.AT_SYMLINK_NOFOLLOW))
	}))
	from, err := os.Open(src)
	must(err)
	defer from.Close()
	to, err := os.Open(ours)
	must(err)
	defer to.Close()
	must(copyTree(t.Context(), from, to))
	must(fsutilcopy.Copy(t.Context(), src, "/", theirs, "/", func(c *fsutilcopy.CopyInfo) { c.CopyDirContents = true }))
	got, want := listing(t, ours), listing(t, theirs)
	if len(want) < 250 {
		t.Fatalf("only %d lines", len(want))
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

// listing returns a line with all details for each entry below a directory.
func listing(t *testing.T, root string) (all []string) {
	t.Helper()
	first := map[uint64]string{}
	err := filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil || p == root {
			return err
		}
		name := strings.TrimPrefix(p, root)
		var st unix.Stat_t
		if err := unix.Lstat(p, &st); err != nil {
			return err
		}
		if first[st.Ino] == "" {
			first[st.Ino] = name
		}
		what := ""
		switch {
		case d.Type().IsRegular():
			text, err := os.ReadFile(p)
			if err != nil {
				return err
			}
			what = fmt.Sprintf("%d %x", len(text), text[:min(4, len(text))])
		case d.Type()&fs.ModeSymlink != 0:
			if what, err = os.Readlink(p); err != nil {
				return err
			}
		}
		x := make([]byte, 10)
		n, _ := unix.Lgetxattr(p, "trusted.skep", x)
		all = append(all, fmt.Sprintf("%q %o %d:%d %d %v %s %q %q", name, st.Mode, st.Uid, st.Gid, st.Rdev, time.Unix(st.Mtim.Unix()).UTC(), what, first[st.Ino], x[:max(n, 0)]))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

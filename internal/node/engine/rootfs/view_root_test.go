//go:build root

package rootfs

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/testenv"
)

// makeTree creates files below root, each with its path as content. A path that ends in a slash is a
// directory, and one with an arrow is a link.
func makeTree(t *testing.T, root string, paths ...string) {
	t.Helper()
	for _, p := range paths {
		at, to, link := strings.Cut(p, " -> ")
		file := filepath.Join(root, at)
		err := os.MkdirAll(filepath.Dir(file), 0o755)
		switch {
		case err != nil:
		case link:
			err = os.Symlink(to, file)
		case strings.HasSuffix(p, "/"):
			err = os.Mkdir(file, 0o755)
		default:
			err = os.WriteFile(file, []byte(p), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func needRoot(t *testing.T) {
	t.Helper()
	testenv.NeedRoot(t)
}

func bindOf(dir string) []mount.Mount {
	return []mount.Mount{{Type: "bind", Source: dir, Options: []string{"rbind"}}}
}

// TestNoDeviceOpensInAView checks that a container's device nodes cannot be opened: in its own file system,
// in binds, and in mounts below those. It covers kernels with and without mount_setattr.
func TestNoDeviceOpensInAView(t *testing.T) {
	needRoot(t)
	root, bound, point := t.TempDir(), t.TempDir(), t.TempDir()
	makeTree(t, bound, "below/")
	if err := unix.Mount("tmpfs", filepath.Join(bound, "below"), "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(filepath.Join(bound, "below"), unix.MNT_DETACH) })
	for _, dir := range []string{root, bound, filepath.Join(bound, "below")} {
		if err := unix.Mknod(filepath.Join(dir, "zero"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 5))); err != nil {
			t.Fatal(err)
		}
	}
	binds := []Bind{
		{Source: bound, Target: "/a"}, {Source: bound, Target: "/ro", ReadOnly: true},
		{Source: filepath.Join(bound, "zero"), Target: "/file"}, {Source: bound, Target: "/hidden"}, {Source: root, Target: "/hidden"},
	}
	view := View{Point: point, Root: bindOf(root), Binds: binds}
	check := func() error {
		for _, p := range []string{"/zero", "/a/zero", "/a/below/zero", "/ro/zero", "/ro/below/zero", "/file", "/hidden/zero"} {
			f, err := os.Open(p)
			if err == nil {
				f.Close()
			}
			if !errors.Is(err, unix.EACCES) {
				t.Errorf("%s: opened, %v", p, err)
			}
		}
		return nil
	}
	if err := view.Enter(check); err != nil {
		t.Error(err)
	}
	t.Run("without mount_setattr", func(t *testing.T) {
		view.deny = denyDevicesOneByOne
		if err := view.Enter(check); err != nil {
			t.Error(err)
		}
	})
}

// TestBindsHaveWhatTheContainerHas checks that mounts below a read-only bind are read-only too, and that a
// non-recursive bind leaves them out.
func TestBindsHaveWhatTheContainerHas(t *testing.T) {
	needRoot(t)
	root, bound, point := t.TempDir(), t.TempDir(), t.TempDir()
	below := filepath.Join(bound, "below")
	makeTree(t, bound, "below/")
	if err := unix.Mount("tmpfs", below, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(below, unix.MNT_DETACH) })
	makeTree(t, below, "f")
	binds := []Bind{{Source: bound, Target: "/rw"}, {Source: bound, Target: "/ro", ReadOnly: true}, {Source: bound, Target: "/one", NonRecursive: true}}
	err := View{Point: point, Root: bindOf(root), Binds: binds}.Enter(func() error {
		for path, want := range map[string]error{"/rw/g": nil, "/rw/below/f": nil, "/ro/g": unix.EROFS, "/ro/below/f": unix.EROFS} {
			if err := os.WriteFile(path, nil, 0o644); !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", path, err, want)
			}
		}
		if _, err := os.Stat("/one/below/f"); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("a bind that is not recursive shows what is mounted below it: %v", err)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// TestFillStaysInTheVolume checks that the host's files are not written if another container replaces a
// directory that is being filled by a link.
func TestFillStaysInTheVolume(t *testing.T) {
	needRoot(t)
	image, host, point := t.TempDir(), t.TempDir(), t.TempDir()
	makeTree(t, image, "data/sub/")
	for i := range 500 {
		makeTree(t, image, "data/sub/"+strconv.Itoa(i))
	}
	swapped := false
	for tries := 0; !swapped && tries < 100; tries++ {
		volume := t.TempDir()
		aside := t.TempDir()
		makeTree(t, aside, "link -> "+host)
		stop, done := make(chan struct{}), make(chan struct{})
		go func() { // the other container
			defer close(done)
			for {
				select {
				case <-stop:
					return
				default:
				}
				subs, _ := filepath.Glob(filepath.Join(volume, stagingName, "*", "sub"))
				if len(subs) > 0 && unix.Renameat2(unix.AT_FDCWD, subs[0], unix.AT_FDCWD, aside+"/link", unix.RENAME_EXCHANGE) == nil {
					swapped = true
					return
				}
			}
		}()
		err := Fill(point, Bind{Source: volume}, bindOf(image), "/data")
		close(stop)
		<-done
		swapped = swapped && err != nil // otherwise it was already filled
	}
	if !swapped {
		t.Error("no volume was changed while it was filled")
	}
	if got, err := os.ReadDir(host); err != nil || len(got) > 0 {
		t.Errorf("%d files were written to the host: %v", len(got), err)
	}
}

// TestFill checks that a volume gets the files once, with their modes and owners, and is empty again after an
// error.
func TestFill(t *testing.T) {
	needRoot(t)
	image, volume, point := t.TempDir(), t.TempDir(), t.TempDir()
	makeTree(t, image, "data/f", "data/sub/g", "data/l -> /data/f", "file", "link -> /data", "big/a", "big/b")
	if err := errors.Join(os.Chown(image+"/data", 70, 71), os.Chmod(image+"/data", 0o750), os.Truncate(image+"/big/b", 1<<20)); err != nil {
		t.Fatal(err)
	}
	fill := func(volume, dir string) error { return Fill(point, Bind{Source: volume}, bindOf(image), dir) }
	for _, dir := range []string{"/none", "/file", "/file/none"} {
		if err := fill(volume, dir); err != nil {
			t.Errorf("%s: %v", dir, err)
		}
	}
	if err := errors.Join(fill(volume, "/link"), os.Remove(volume+"/f"), fill(volume, "/data")); err != nil {
		t.Fatal(err)
	}
	var st unix.Stat_t
	if err := unix.Stat(volume, &st); err != nil || st.Uid != 70 || st.Gid != 71 || st.Mode&0o777 != 0o750 {
		t.Errorf("volume owner = %d:%d, mode %o, %v; want 70:71 and 750", st.Uid, st.Gid, st.Mode, err)
	}
	if got, err := os.ReadFile(volume + "/sub/g"); err != nil || string(got) != "data/sub/g" {
		t.Errorf("%q %v", got, err)
	}
	if _, err := os.Lstat(volume + "/f"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("what was deleted is there again: %v", err)
	}

	small := t.TempDir()
	if err := unix.Mount("tmpfs", small, "tmpfs", 0, "size=64k"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(small, unix.MNT_DETACH) })
	if err := os.WriteFile(image+"/big/b", make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := fill(small, "/big"); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("fill of a volume that is too small: %v, want ENOSPC", err)
	}
	if left, err := os.ReadDir(small); err != nil || len(left) > 0 {
		t.Errorf("after the failed fill the volume has %v, %v; want it empty", left, err)
	}
}

// writerFunc is an io.Writer.
type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// TestLayerStaysInTheContainer checks that no file of the host gets into an image if the running container
// replaces a directory by a link during the commit. It covers overlayfs and snapshotters that copy whole
// layers.
func TestLayerStaysInTheContainer(t *testing.T) {
	needRoot(t)
	for _, kind := range []string{"overlay", "copy"} {
		top, host, point := t.TempDir(), t.TempDir(), t.TempDir()
		makeTree(t, host, "secret")
		makeTree(t, top, "image/fs/", "own/fs/d/f", "own/fs/z", "own/work/", "own/fs/l -> "+host)
		own := filepath.Join(top, "own/fs")
		l := Layer{Point: point, Root: bindOf(own), Below: bindOf(top + "/image/fs")}
		if kind == "overlay" {
			l = Layer{Point: point, Root: []mount.Mount{{Type: "overlay", Source: "overlay", Options: []string{
				"workdir=" + top + "/own/work", "upperdir=" + own, "lowerdir=" + top + "/image/fs",
			}}}}
		}
		turn := make(chan struct{})
		go func() { // the container, which is not in the view
			for range turn {
				if err := unix.Renameat2(unix.AT_FDCWD, own+"/d", unix.AT_FDCWD, own+"/l", unix.RENAME_EXCHANGE); err != nil {
					t.Error(err)
				}
				turn <- struct{}{}
			}
		}()
		var out bytes.Buffer
		swapped := false
		err := l.Pack(t.Context(), writerFunc(func(p []byte) (int, error) {
			if !swapped && bytes.HasPrefix(p, []byte("d/\x00")) {
				swapped = true
				turn <- struct{}{}
				<-turn
			}
			return out.Write(p)
		}))
		close(turn)
		if err != nil || !swapped {
			t.Errorf("%s: swapped %t, %v", kind, swapped, err)
		}
		var names []string
		for r := tar.NewReader(&out); ; {
			h, err := r.Next()
			if err == io.EOF {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			names = append(names, h.Name)
		}
		if got := strings.Join(names, " "); strings.Contains(got, "secret") || !strings.HasPrefix(got, "d/") || !strings.HasSuffix(got, " z") {
			t.Errorf("%s: the layer has %s", kind, got)
		}
	}
}

// TestRelabel checks that the files of a mount get the label, and the targets of its links do not.
func TestRelabel(t *testing.T) {
	needRoot(t)
	source, host, point := t.TempDir(), t.TempDir(), t.TempDir()
	makeTree(t, host, "f")
	makeTree(t, source, "d/f", "l -> "+host)
	const label = "system_u:object_r:container_file_t:s0"
	if err := Relabel(point, source, label); errors.Is(err, unix.ENOTSUP) {
		t.Skip("the file system keeps no labels")
	} else if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{source: label, source + "/d/f": label, source + "/l": label, host: "", host + "/f": ""} {
		buf := make([]byte, 100)
		n, err := unix.Lgetxattr(path, "security.selinux", buf)
		if got := strings.TrimRight(string(buf[:max(n, 0)]), "\x00"); got != want {
			t.Errorf("%s: %q, want %q: %v", path, got, want, err)
		}
	}
	for _, path := range []string{"/", "/etc", source + "/l/f"} { // the last one has a link, as if swapped in after it was resolved
		if err := Relabel(point, path, label); err == nil {
			t.Errorf("%s was given a label", path)
		}
	}
	if n, err := unix.Lgetxattr(host+"/f", "security.selinux", nil); err == nil {
		t.Errorf("Relabel followed a symlink to the host: a label of %d bytes", n)
	}
}

//go:build root

package engine

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"
)

// forever is a command that runs until it is stopped, and then exits at once.
var forever = []string{"sh", "-c", "trap 'exit 0' TERM; while :; do sleep 0.1; done"}

// copyOut returns what docker cp gets, one line for each entry: its name, with "=" and its content or "->"
// and its target.
func (r *rig) copyOut(id, path string) ([]string, error) {
	r.t.Helper()
	var buf bytes.Buffer
	if err := r.CopyFrom(r.t.Context(), id, path, &buf, func(container.PathStat) {}); err != nil {
		return nil, err
	}
	return entriesOf(r.t, &buf), nil
}

func entriesOf(t *testing.T, stream io.Reader) (list []string) {
	t.Helper()
	for tr := tar.NewReader(stream); ; {
		hdr, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return list
		}
		if err != nil {
			t.Fatal(err)
		}
		data, err := io.ReadAll(tr)
		if err != nil {
			t.Fatal(err)
		}
		line := hdr.Name
		switch hdr.Typeflag {
		case tar.TypeReg:
			line += "=" + strings.TrimSpace(string(data))
		case tar.TypeSymlink, tar.TypeLink:
			line += "->" + hdr.Linkname
		}
		list = append(list, line)
	}
}

// archiveOf returns a tar with the given entries. The content of a regular file is its Linkname, or else its
// name.
func archiveOf(t *testing.T, list ...tar.Header) *bytes.Buffer {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for _, h := range list {
		data := ""
		if h.Typeflag == 0 || h.Typeflag == tar.TypeReg {
			data, h.Linkname = h.Name, ""
			h.Size = int64(len(data))
		}
		h.Mode |= 0o644
		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(w, data); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return &buf
}

// TestCopyOut checks that files are read as the container sees them, whether or not it runs: volumes are
// mounted, and links are resolved inside of the container.
func TestCopyOut(t *testing.T) {
	r := newRig(t)
	vol := plainVolume(t, r, "vol")
	r.must(os.WriteFile(filepath.Join(vol, "v"), []byte("volume"), 0o644))
	out := strings.Repeat("../", 20)
	id := r.run([]string{"sh", "-c", "mkdir -p /tmp/d/e; echo one >/tmp/d/one; echo ready; trap 'exit 0' TERM; while :; do sleep 0.1; done"},
		withMounts(mount.Mount{Type: mount.TypeVolume, Source: "vol", Target: "/vol"}))
	eventually(t, "its files", func() bool { return r.logs(id) == "ready\n" })
	r.must(r.CopyTo(t.Context(), id, "/tmp", archiveOf(t,
		tar.Header{Name: "out", Typeflag: tar.TypeSymlink, Linkname: out + "etc/group"},
		tar.Header{Name: "dir", Typeflag: tar.TypeSymlink, Linkname: "/tmp/d"},
		tar.Header{Name: "gone", Typeflag: tar.TypeSymlink, Linkname: "/none"},
	), CopyOptions{}))
	for _, running := range []bool{true, false} {
		for path, want := range map[string][]string{
			"/tmp/d/one":   {"one=one"},
			"tmp/d":        {"d/", "d/e/", "d/one=one"},
			"/tmp/d/.":     {"./", "./e/", "./one=one"},
			"/tmp/dir":     {"dir->/tmp/d"},
			"/tmp/dir/":    {"dir/", "dir/e/", "dir/one=one"},
			"/tmp/out":     {"out->" + out + "etc/group"},
			"/vol":         {"vol/", "vol/v=volume"},
			"/../../vol/v": {"v=volume"},
			"/tmp/gone":    {"gone->/none"},
		} {
			got, err := r.copyOut(id, path)
			if diff := cmp.Diff(want, got); diff != "" || err != nil {
				t.Errorf("running %v, %s: %v\n%s", running, path, err, diff)
			}
		}
		for path, want := range map[string]string{"/tmp/out": "/etc/group", "/tmp/dir": "/tmp/d", "/tmp/gone": "/none", "/tmp": ""} {
			st, err := r.StatPath(t.Context(), id, path)
			if err != nil || st.LinkTarget != want || st.Name != filepath.Base(path) {
				t.Errorf("running %v, stat %s: %+v, %v", running, path, st, err)
			}
		}
		for _, path := range []string{"/none", "/tmp/gone/"} {
			_, err := r.copyOut(id, path)
			if want := "Could not find the file " + path + " in container " + id; !errdefs.IsNotFound(err) || err.Error() != want {
				t.Errorf("running %v, %s: %v, want %s", running, path, err, want)
			}
		}
		r.must(r.Stop(t.Context(), id, StopOptions{}))
	}
}

// TestCopyIn copies files into containers that run, have exited or were never started, and into their
// volumes. Read-only mounts are not changed.
func TestCopyIn(t *testing.T) {
	r := newRig(t)
	vol, host := plainVolume(t, r, "vol"), t.TempDir()
	both := withMounts(
		mount.Mount{Type: mount.TypeVolume, Source: "vol", Target: "/a/vol"},
		mount.Mount{Type: mount.TypeBind, Source: host, Target: "/a/ro", ReadOnly: true})
	running, made := r.run(forever, both), r.create([]string{"cat", "/tmp/f"}, both)
	sealed := r.create(nil, func(q *CreateRequest) { both(q); q.Request.HostConfig.ReadonlyRootfs = true })
	file := func() io.Reader { return archiveOf(t, tar.Header{Name: "f", Uid: 7, Gid: 8}) }
	for _, id := range []string{running, made} {
		for _, dir := range []string{"/tmp", "/a/vol"} {
			r.must(r.CopyTo(t.Context(), id, dir, file(), CopyOptions{}))
			if got, err := r.copyOut(id, dir+"/f"); err != nil || !slices.Equal(got, []string{"f=f"}) {
				t.Errorf("%s: %q %v", dir, got, err)
			}
		}
	}
	if out, _ := r.exec(running, "sh", "-c", "cat /tmp/f /a/vol/f; ls -n /tmp/f"); !strings.HasPrefix(out, "ff") || !strings.Contains(out, " 7 ") || !strings.Contains(out, " 8 ") {
		t.Errorf("the container sees %q", out)
	}
	r.must(r.Start(t.Context(), made))
	if r.end(made); r.logs(made) != "f" {
		t.Errorf("once started it sees %q", r.logs(made))
	}
	r.must(r.CopyTo(t.Context(), sealed, "/a/vol", archiveOf(t, tar.Header{Name: "g"}), CopyOptions{}))
	if _, err := os.Stat(filepath.Join(vol, "g")); err != nil {
		t.Error(err)
	}
	for _, c := range []struct{ id, dir, want string }{
		{running, "/a/ro", "mounted volume is marked read-only"},
		{sealed, "/tmp", "container rootfs is marked read-only"},
		{running, "/etc/passwd", "extraction point is not a directory"},
		{running, "/none", "Could not find the file /none in container " + running},
	} {
		if err := r.CopyTo(t.Context(), c.id, c.dir, file(), CopyOptions{}); err == nil || err.Error() != c.want {
			t.Errorf("%s: %v, want %s", c.dir, err, c.want)
		}
	}
	// A read-only mount stays read-only when the copy goes to a directory above it.
	err := r.CopyTo(t.Context(), running, "/a", archiveOf(t, tar.Header{Name: "ro/f"}), CopyOptions{})
	if !errors.Is(err, unix.EROFS) {
		t.Errorf("into a read-only mount from above: %v", err)
	}
	if left, err := os.ReadDir(host); err != nil || len(left) > 0 {
		t.Errorf("the host's directory has %v %v", left, err)
	}
}

// TestCopyOptions checks that directories and files do not replace each other, and that files can be given to
// the container's user.
func TestCopyOptions(t *testing.T) {
	r := newRig(t)
	id := r.create(nil, func(q *CreateRequest) { q.Request.Config.User = "bee" })
	for want, stream := range map[string]io.Reader{
		`cannot overwrite directory "data" with non-directory "/"`:       archiveOf(t, tar.Header{Name: "data"}),
		`cannot overwrite non-directory "etc/passwd" with directory "/"`: archiveOf(t, tar.Header{Name: "etc/passwd/", Typeflag: tar.TypeDir}),
	} {
		if err := r.CopyTo(t.Context(), id, "/", stream, CopyOptions{NoOverwriteDirNonDir: true}); err == nil || err.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
	}
	r.must(r.CopyTo(t.Context(), id, "/tmp", archiveOf(t, tar.Header{Name: "f", Uid: 5}), CopyOptions{CopyUIDGID: true}))
	var buf bytes.Buffer
	r.must(r.CopyFrom(t.Context(), id, "/tmp/f", &buf, func(container.PathStat) {}))
	if hdr, err := tar.NewReader(&buf).Next(); err != nil || hdr.Uid != 1000 || hdr.Gid != 1000 {
		t.Errorf("header = %+v, %v; want owner 1000:1000", hdr, err)
	}
}

// TestHostileArchives checks that an archive cannot reach the host's files, fill its disk or keep it busy.
func TestHostileArchives(t *testing.T) {
	r := newRig(t)
	id, host := r.run(forever, nil), t.TempDir()
	up := strings.Repeat("../", 20)
	for name, stream := range map[string]*bytes.Buffer{
		"a name outside the target":  archiveOf(t, tar.Header{Name: up + host + "/f"}),
		"a hard link to a host file": archiveOf(t, tar.Header{Name: "l", Typeflag: tar.TypeLink, Linkname: up + "etc/passwd"}),
		"a huge sparse file":         holeOf(t, 1<<50),
		"a dangling hard link":       archiveOf(t, tar.Header{Name: "l", Typeflag: tar.TypeLink, Linkname: "none"}),
		"no tar":                     bytes.NewBufferString(strings.Repeat("nonsense", 200)),
		"a truncated tar":            bytes.NewBuffer(archiveOf(t, tar.Header{Name: "half"}).Bytes()[:514]),
	} {
		if err := r.CopyTo(t.Context(), id, "/tmp", stream, CopyOptions{}); err == nil {
			t.Errorf("%s: taken", name)
		} else if errdefs.IsNotFound(err) {
			t.Errorf("%s: got %v, want an error other than not found", name, err)
		}
	}
	for _, link := range []string{host, up + host} { // the target does not exist in the container
		r.must(r.CopyTo(t.Context(), id, "/tmp", archiveOf(t,
			tar.Header{Name: "out", Typeflag: tar.TypeSymlink, Linkname: link}, tar.Header{Name: "out/f"},
		), CopyOptions{}))
	}
	if left, err := os.ReadDir(host); err != nil || len(left) > 0 {
		t.Errorf("the host's directory has %v %v", left, err)
	}
	gone := errors.New("the client went away")
	stream := io.MultiReader(bytes.NewReader(archiveOf(t, tar.Header{Name: "f"}).Bytes()[:600]), iotest.ErrReader(gone))
	if err := r.CopyTo(t.Context(), id, "/tmp", stream, CopyOptions{}); !errors.Is(err, gone) {
		t.Errorf("a client that goes away: %v", err)
	}
}

// holeOf returns a tiny tar with a sparse file of a given size, in GNU's format.
func holeOf(t *testing.T, size int64) *bytes.Buffer {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	body := "0\n" + strings.Repeat("\x00", 510) // the sparse map: no data blocks
	err := w.WriteHeader(&tar.Header{Name: "hole", Mode: 0o644, Size: 512, Format: tar.FormatPAX, PAXRecords: map[string]string{
		"XXX.sparse.major": "1", "XXX.sparse.minor": "0", "XXX.sparse.name": "hole", "XXX.sparse.realsize": fmt.Sprint(size),
	}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(w, body); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	// archive/tar writes no sparse files, so the PAX records are renamed afterwards.
	return bytes.NewBuffer(bytes.ReplaceAll(buf.Bytes(), []byte("XXX.sparse"), []byte("GNU.sparse")))
}

func tarDir(name string) tar.Header {
	return tar.Header{Name: name, Typeflag: tar.TypeDir, Mode: 0o755}
}

// TestBindOfDataRootIsRslave checks that a bind that overlaps the daemon's data root receives the host's
// unmounts.
func TestBindOfDataRootIsRslave(t *testing.T) {
	r := newRig(t)
	for source, want := range map[string]mount.Propagation{"/": "rslave", r.cfg.DataRoot + "/containers": "rslave", "/etc": "rprivate"} {
		id := r.run([]string{"true"}, withMounts(mount.Mount{Type: mount.TypeBind, Source: source, Target: "/h", ReadOnly: true}))
		if got := r.inspect(id).Mounts[0].Propagation; got != want || r.end(id) != 0 {
			t.Errorf("%s is mounted %s, want %s", source, got, want)
		}
	}
	if fi, err := os.Stat(filepath.Join(r.cfg.ExecRoot, "c")); err != nil || fi.Mode().Perm() != 0o710 {
		t.Errorf("mode of the directory of running containers: %v %v", fi.Mode(), err)
	}
	_, err := r.tryCreate(nil, func(q *CreateRequest) { q.Request.HostConfig.Binds = []string{"/:/h:private"} })
	if err == nil || !strings.Contains(err.Error(), `must use either propagation mode "rslave" or "rshared"`) {
		t.Errorf("private: %v", err)
	}
}

// TestCopyDuringExit checks that a container's files can be read at any moment of its exit.
func TestCopyDuringExit(t *testing.T) {
	r := newRig(t)
	for range 10 {
		id := r.run([]string{"true"}, nil)
		for running := true; running; running = r.inspect(id).State.Running {
			if got, err := r.copyOut(id, "/data/seed"); err != nil || !slices.Equal(got, []string{"seed=seed"}) {
				t.Fatalf("%q %v", got, err)
			}
		}
	}
}

// TestCopyBeforeTheStart checks that files can be copied into the working directory before the container's
// first start.
func TestCopyBeforeTheStart(t *testing.T) {
	r := newRig(t)
	id := r.create([]string{"cat", "f"}, func(q *CreateRequest) { q.Request.Config.WorkingDir = "/src/app" })
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	r.must(w.WriteHeader(&tar.Header{Name: "f", Mode: 0o644, Size: 2}))
	_, err := w.Write([]byte("hi"))
	r.must(errors.Join(err, w.Close()))
	r.must(r.CopyTo(t.Context(), id, "/src/app", &buf, CopyOptions{}))
	r.must(r.Start(t.Context(), id))
	if code := r.end(id); code != 0 || r.logs(id) != "hi" {
		t.Errorf("exit code %d and output %q, want 0 and hi", code, r.logs(id))
	}
}

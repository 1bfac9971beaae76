//go:build root

package rootfs

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// filler is the variable that makes the test's program fill a volume. It has a directory with the subdirectories
// point, volume and image.
const filler = "SKEP_TEST_FILL"

func fillBelow(dir string) error {
	return Fill(filepath.Join(dir, "point"), Bind{Source: filepath.Join(dir, "volume")}, bindOf(filepath.Join(dir, "image")), "/seed")
}

// killFill kills a process in the middle of filling a volume: a lease on a file of the image holds it up.
func killFill(t *testing.T, dir, file string) {
	t.Helper()
	f, err := os.Open(filepath.Join(dir, "image", file))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(os.Args[0], "-test.run=^TestInterruptedFillIsRepeated$")
	cmd.Env = append(os.Environ(), filler+"="+dir)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Process.Kill(); _ = cmd.Wait() }()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		if lease, _ := unix.FcntlInt(f.Fd(), unix.F_GETLEASE, 0); lease != unix.F_WRLCK {
			return
		}
	}
	t.Fatalf("%s is not opened", file)
}

// contents returns the files below a directory as "path=content", and the directories as "path/".
func contents(t *testing.T, dir string) (all []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if d.IsDir() {
			all = append(all, name+"/")
			return nil
		}
		data, err := os.ReadFile(filepath.Join(dir, name))
		all = append(all, name+"="+string(data))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestInterruptedFillIsRepeated(t *testing.T) {
	if dir := os.Getenv(filler); dir != "" {
		t.Fatal("not killed: ", fillBelow(dir))
	}
	needRoot(t)
	dir := t.TempDir()
	makeTree(t, dir, "point/", "volume/", "image/seed/a", "image/seed/sub/b", "image/seed/sub/c", "image/seed/z")
	seed := filepath.Join(dir, "image/seed")
	if err := os.Chown(seed, 7, 8); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(seed, 0o750|fs.ModeSetgid); err != nil {
		t.Fatal(err)
	}
	killFill(t, dir, "seed/sub/b")
	if err := fillBelow(dir); err != nil {
		t.Fatal(err)
	}
	volume := filepath.Join(dir, "volume")
	if got, want := contents(t, volume), contents(t, seed); !slices.Equal(got, want) {
		t.Errorf("the volume has %q, want %q", got, want)
	}
	fi, err := os.Stat(volume)
	if err != nil {
		t.Fatal(err)
	}
	if st := fi.Sys().(*syscall.Stat_t); st.Uid != 7 || st.Gid != 8 || st.Mode&0o7777 != 0o2750 {
		t.Errorf("the volume has the owner %d:%d and the mode %o", st.Uid, st.Gid, st.Mode)
	}
}

// TestFillKeepsWhatContainersWrote covers volumes that were used after an interruption, on this host or another.
func TestFillKeepsWhatContainersWrote(t *testing.T) {
	needRoot(t)
	for name, c := range map[string]struct{ have, want []string }{
		"during the copy": {
			[]string{"volume/.skep-fill/copy-1/a", "volume/data"},
			[]string{"data=volume/data"},
		},
		"while the files were moved": {
			[]string{"volume/.skep-fill/complete/a", "volume/.skep-fill/complete/b", "volume/a"},
			[]string{"a=volume/a", "b=volume/.skep-fill/complete/b"},
		},
		"a link in place of the copy": {
			[]string{"volume/data/copy-1/a", "volume/.skep-fill -> data"},
			[]string{"data/", "data/copy-1/", "data/copy-1/a=volume/data/copy-1/a"},
		},
	} {
		dir := t.TempDir()
		makeTree(t, dir, append(c.have, "point/", "image/seed/a", "image/seed/b")...)
		if err := fillBelow(dir); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if strings.Contains(name, "link") {
			_ = os.Remove(filepath.Join(dir, "volume/.skep-fill"))
		}
		if got := contents(t, filepath.Join(dir, "volume")); !slices.Equal(got, c.want) {
			t.Errorf("%s: the volume has %q, want %q", name, got, c.want)
		}
	}
}

// TestHostsFillOneVolumeAtOnce covers a volume on a file server, which no lock of a daemon protects.
func TestHostsFillOneVolumeAtOnce(t *testing.T) {
	needRoot(t)
	dir := t.TempDir()
	makeTree(t, dir, "point/", "volume/")
	for _, name := range strings.Split("abcdefghijklmnopqrstuvwxyz", "") {
		makeTree(t, dir, "image/seed/"+name+"/1", "image/seed/"+name+"/2")
	}
	const hosts = 4
	ended := make(chan error)
	for range hosts {
		go func() { ended <- fillBelow(dir) }()
	}
	for range hosts {
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if _, err := os.Stat(filepath.Join(dir, "volume/z/2")); err != nil {
			t.Errorf("a container would start too early: %v", err)
		}
	}
	if got, want := contents(t, filepath.Join(dir, "volume")), contents(t, filepath.Join(dir, "image/seed")); !slices.Equal(got, want) {
		t.Errorf("the volume has %q, want %q", got, want)
	}
}

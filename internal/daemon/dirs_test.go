//go:build root

package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/moby/sys/user"

	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/testenv"
)

// TestDirectoriesArePrivate checks that other users cannot access the data root, even if an earlier daemon
// or the operator has changed its mode, and that info warns if they could have changed its content.
func TestDirectoriesArePrivate(t *testing.T) {
	testenv.NeedRoot(t)
	before := syscall.Umask(0o077)
	t.Cleanup(func() { syscall.Umask(before) })
	for name, c := range map[string]struct {
		mode  os.FileMode
		owner int
		note  string
	}{
		"new":            {},
		"made before":    {mode: 0o711},
		"open to all":    {mode: 0o777, note: "had the mode 0777"},
		"another user's": {mode: 0o755, owner: 1000, note: "belonged to user 1000"},
	} {
		conf := Config{DataRoot: filepath.Join(t.TempDir(), "disk", "data"), ExecRoot: filepath.Join(t.TempDir(), "run")}
		if c.mode != 0 {
			if err := os.MkdirAll(conf.DataRoot, 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.Chmod(conf.DataRoot, c.mode); err != nil {
				t.Fatal(err)
			}
			if err := os.Chown(conf.DataRoot, c.owner, c.owner); err != nil {
				t.Fatal(err)
			}
		}
		exposed, err := makeDirs(&conf)
		if err != nil {
			t.Fatal(err)
		}
		if got := exposed[conf.DataRoot]; !strings.Contains(got, c.note) || c.note == "" && len(exposed) > 0 {
			t.Errorf("%s: exposed %q, want %q", name, exposed, c.note)
		}
		modes := map[string]os.FileMode{conf.DataRoot: 0o710, conf.ExecRoot: 0o711}
		if c.mode == 0 {
			modes[filepath.Dir(conf.DataRoot)] = 0o755
		}
		for dir, want := range modes {
			fi, err := os.Stat(dir)
			if err != nil {
				t.Fatal(err)
			}
			if st := fi.Sys().(*syscall.Stat_t); fi.Mode().Perm() != want || st.Uid != 0 || st.Gid != 0 {
				t.Errorf("%s: %s is %d:%d's with %v, want %v", name, dir, st.Uid, st.Gid, fi.Mode(), want)
			}
		}
		made := filepath.Join(conf.DataRoot, "later")
		if err := os.Mkdir(made, 0o755); err != nil {
			t.Fatal(err)
		}
		if fi, err := os.Stat(made); err != nil || fi.Mode().Perm() != 0o755 {
			t.Errorf("%s: a directory that is made later: %v %v", name, fi.Mode(), err)
		}
	}
}

// Another user who can replace a directory above the data, or a link to it, can replace the data.
func TestExposureByThePath(t *testing.T) {
	testenv.NeedRoot(t)
	safe, open := t.TempDir(), t.TempDir()
	if err := os.Chmod(open, 0o777); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(safe, filepath.Join(open, "link")); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]bool{safe: false, safe + "/new/data": false, open + "/new/data": true, open + "/link": true} {
		if note := exposure(dir); strings.HasPrefix(note, open+" had the mode 0777") != want || !want && note != "" {
			t.Errorf("%s: %q", dir, note)
		}
	}
}

func TestDataRootHasTheGroupOfTheRemappedRoot(t *testing.T) {
	testenv.NeedRoot(t)
	var users hostinfo.Users
	users.UIDMaps = []user.IDMap{{ParentID: 20000, Count: 1000}}
	users.GIDMaps = []user.IDMap{{ParentID: 30000, Count: 1000}}
	conf := Config{DataRoot: filepath.Join(t.TempDir(), "data"), ExecRoot: filepath.Join(t.TempDir(), "run")}
	if _, err := makeRoots(&conf, users); err != nil {
		t.Fatal(err)
	}
	var st syscall.Stat_t
	if err := syscall.Stat(conf.DataRoot, &st); err != nil || st.Uid != 0 || st.Gid != 30000 || st.Mode&0o777 != 0o710 {
		t.Errorf("owner %d:%d, mode %o, %v", st.Uid, st.Gid, st.Mode, err)
	}
}

package checkout

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const sqlite = "SQLite format 3\x00"

// node has one volume. Its containers are known by their names.
type node struct {
	*testing.T
	dir       string
	manifests string
	state     State
	trees     map[string]string // by container
}

func newNode(t *testing.T) *node {
	dir, err := os.MkdirTemp("/dev/shm", "skep-checkout") // on a disk, the syncs would take most of the time
	if err != nil {
		dir = t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	n := &node{T: t, dir: dir + "/data", manifests: dir + "/manifests", trees: map[string]string{}}
	n.must(os.Mkdir(n.dir, 0o755))
	return n
}

func (n *node) must(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

// put writes files, each as NAME=CONTENT or NAME>TARGET. A name alone removes that file.
func (n *node) put(dir, files string) {
	n.Helper()
	for file := range strings.FieldsFuncSeq(files, func(r rune) bool { return r == ',' }) {
		name, content, regular := strings.Cut(file, "=")
		name, target, link := strings.Cut(name, ">")
		name = filepath.Join(dir, name)
		switch n.must(os.MkdirAll(filepath.Dir(name), 0o755)); {
		case regular:
			n.must(os.WriteFile(name, []byte(content), 0o644))
		case link:
			n.must(errors.Join(os.RemoveAll(name), os.Symlink(target, name)))
		default:
			n.must(os.RemoveAll(name))
		}
	}
}

// content returns the files in a directory in the form of put.
func (n *node) content(dir string) string {
	n.Helper()
	var files []string
	n.must(fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if target, linkErr := os.Readlink(filepath.Join(dir, name)); linkErr == nil {
			files = append(files, name+">"+target)
		} else if err == nil && e.Type().IsRegular() {
			content, err := os.ReadFile(filepath.Join(dir, name))
			files = append(files, name+"="+string(content))
			return err
		}
		return err
	}))
	return strings.Join(files, ",")
}

func (n *node) source(files string) Source {
	src := Source{ID: "id " + files, Dir: n.TempDir(), Single: strings.HasPrefix(files, "file=")}
	n.must(os.Mkdir(src.Dir+"/files", 0o755))
	n.put(src.Dir+"/files", files)
	return src
}

func (n *node) with(do func(*Volume) error) {
	n.Helper()
	v, err := Open(n.dir, n.manifests, &n.state)
	n.must(err)
	defer v.Close()
	n.must(do(v))
}

func (n *node) start(container, files string) {
	n.Helper()
	n.with(func(v *Volume) (err error) {
		n.trees[container], err = v.Start(context.Background(), container, n.source(files))
		return err
	})
}

func (n *node) stop(container string) {
	n.Helper()
	n.with(func(v *Volume) error { return v.Stop(context.Background(), container) })
}

func (n *node) path(container string) string {
	return filepath.Join(n.dir, n.trees[container], "files")
}

func (n *node) sees(container, want string) {
	n.Helper()
	if got := n.content(n.path(container)); got != want {
		n.Errorf("%s sees %q, want %q", container, got, want)
	}
}

// aside checks what the last conflict has set aside.
func (n *node) aside(want string) {
	n.Helper()
	got := ""
	if n.state.Conflict.Files > 0 {
		got = n.content(filepath.Join(n.dir, n.state.Conflict.Dir))
	}
	if got != want {
		n.Errorf("set aside: %q, want %q", got, want)
	}
}

func TestAnUpdateKeepsWrites(t *testing.T) {
	for name, c := range map[string]struct{ before, writes, after, want, aside string }{
		"new files stay":            {"a=1,d/b=1,gone/c=1", "d/up=x,gone/up=y", "a=2,d/b=1,new/e=2", "a=2,d/b=1,d/up=x,gone/up=y,new/e=2", ""},
		"changes stay":              {"a=1,b=1,c=1", "a=x,b", "a=1,b=1,c=2", "a=x,c=2", ""},
		"the project wins":          {"a=1,b=1,c=1", "a=x,b=y,c,d=z", "a=2,c=2,d=2", "a=2,c=2,d=2", "a=x,b=y,d=z"},
		"both make the same change": {"a=1", "a=2", "a=2", "a=2", ""},
		"a database wins":           {"a=1,b=1", "a=" + sqlite + "x,b=" + sqlite, "a=2", "a=" + sqlite + "x,b=" + sqlite, "a=2"},
		"also by its log":           {"a=" + sqlite, "a-wal=x", "a=2", "a=" + sqlite + ",a-wal=x", "a=2"},
		"kinds change":              {"a=1,b/c=1,l>a", "b/up=x", "a/b=2,b=2,l>b", "a/b=2,b=2,l>b", "b/up=x"},
		"a folder is gone":          {"d/e/a=1", "d", "d/e/a=2", "d/e/a=2", ""},
		"no link is followed":       {"d/a=1", "d>../..", "d/a=2", "d/a=2", "d>../.."},
		"a single file":             {"file=1", "file=longer", "file=2", "file=2", "file=longer"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.start("old", c.before)
			n.put(n.path("old"), c.writes)
			n.start("new", c.after)
			n.sees("old", c.want)
			n.stop("old")
			n.sees("new", c.want)
			n.aside(c.aside)
		})
	}
}

func TestWhatEntrypointsAndPythonDoIsNoWrite(t *testing.T) {
	n := newNode(t)
	src := n.source("main.py=1,__pycache__/main.pyc=1")
	src.MountPoints = []string{"files/secret"}
	n.with(func(v *Volume) (err error) {
		n.trees["c"], err = v.Start(t.Context(), "c", src)
		return err
	})
	dir := n.path("c")
	n.put(dir, "__pycache__/main.pyc=other,lib/__pycache__/x.pyc=1,secret=,main.py=1")
	n.must(errors.Join(os.Chmod(dir+"/main.py", 0o600), os.Chtimes(dir+"/main.py", time.Now(), time.Now().Add(time.Hour)), unix.Mkfifo(dir+"/pipe", 0o600)))
	if n.with(func(v *Volume) error { return v.Scan(nil) }); n.state.Written != "" {
		t.Errorf("%s counts as written", n.state.Written)
	}
	n.put(dir, "main.py=2")
	if n.stop("c"); n.state.Written != "main.py" {
		t.Errorf("the first write is %q", n.state.Written)
	}
}

func TestAnOldTaskDoesNotSeeNewFilesWhileNothingIsWritten(t *testing.T) {
	n := newNode(t)
	n.start("old", "page=1,conf=1")
	n.start("new", "page=2,conf=1")
	n.sees("old", "conf=1,page=1")
	n.put(n.path("old"), "up/load=x,conf=y,page=z")
	n.put(n.path("new"), "other=x")
	n.stop("old")
	n.sees("new", "conf=y,other=x,page=2,up/load=x")
	n.aside("page=z")
}

func TestTwoDatabasesAreNotMixed(t *testing.T) {
	n := newNode(t)
	n.start("old", "a=1")
	n.start("new", "a=2")
	n.put(n.path("old"), "db=old,db-wal=old")
	n.put(n.path("new"), "db=new")
	n.stop("old")
	n.sees("new", "a=2,db=new")
	n.aside("db=old,db-wal=old")
}

func TestAFailedUpdateGivesTheOldTaskItsFilesBack(t *testing.T) {
	for _, files := range []string{"page=%d", "file=%d"} {
		n := newNode(t)
		n.state.Written = "earlier"
		n.start("old", fmt.Sprintf(files, 1))
		mounted, err := os.Stat(filepath.Join(n.path("old"), "file"))
		n.start("new", fmt.Sprintf(files, 2))
		n.stop("new")
		n.sees("old", fmt.Sprintf(files, 1))
		if now, _ := os.Stat(filepath.Join(n.path("old"), "file")); err == nil && !os.SameFile(mounted, now) {
			t.Error("the file that the container has mounted was replaced")
		}
	}
}

func TestAnInterruptedUpdateIsNoWrite(t *testing.T) {
	for _, next := range []string{"a=1,b=1,c=1", "a=2,b=2,d=2"} {
		n := newNode(t)
		n.start("old", "a=1,b=1,c=1")
		n.stop("old")
		n.with(func(v *Volume) error {
			n.must(v.load(v.trees[0]))
			return withSource(n.source("a=2,b=2,d=2"), func(src *layers) (err error) {
				u := &update{tree: v.trees[0], src: src, stage: &folder{top: v.trees[0].top, last: -1}, staged: map[string]string{}}
				u.Source = "" // as applySource does
				u.want, err = src.index(nil)
				return errors.Join(err, u.prepare(t.Context()), u.clear("files/c"), u.install("files/a"))
			})
		})
		n.start("new", next)
		n.sees("new", next)
		if n.state.Written != "" {
			t.Errorf("%s counts as written", n.state.Written)
		}
	}
}

func TestTheFilesOfAnEarlierTaskAreAdopted(t *testing.T) {
	n := newNode(t)
	own := filepath.Join(n.dir, "snapshot")
	n.put(own+"/files", "a=1,b=x,up=y")
	n.with(func(v *Volume) (err error) {
		n.trees["old"], err = v.Adopt("old", n.source("a=1,b=1"), own)
		return err
	})
	n.start("new", "a=2,b=1")
	n.sees("new", "a=2,b=x,up=y")
	n.aside("")
}

// TestNoWriteIsLost starts and stops containers of random versions. Each write goes to a file of its own.
func TestNoWriteIsLost(t *testing.T) {
	for seed := range uint64(30) {
		r, n := rand.New(rand.NewPCG(seed, 0)), newNode(t)
		running, want := map[string]bool{}, []string{"conf=same", "page=last"}
		for step := range 20 {
			name := fmt.Sprint("c", r.IntN(3))
			switch action := r.IntN(8); {
			case !running[name]:
				n.start(name, fmt.Sprintf("conf=same,page=%d,v%[1]d/a=1", r.IntN(3)))
				running[name] = true
			case action == 0:
				want = append(want, fmt.Sprintf("up/%02d=x", step))
				n.put(n.path(name), want[len(want)-1])
			case action == 1: // a power cut
				n.state.Users, running = nil, map[string]bool{}
			default:
				n.stop(name)
				delete(running, name)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(running)) {
			n.stop(name)
		}
		n.start("last", "conf=same,page=last")
		n.sees("last", strings.Join(want, ","))
		n.aside("")
	}
}

func FuzzManifest(f *testing.F) {
	f.Add("{}\nfile\t33188\t0\t0\t1\t2\t\"sum\"\t\"files/\\xff\\n\"\n")
	f.Fuzz(func(t *testing.T, text string) {
		m, err := readManifest(strings.NewReader(text))
		var written strings.Builder
		if err != nil || m.write(&written) != nil {
			return
		}
		if again, err := readManifest(strings.NewReader(written.String())); err != nil || !maps.Equal(m.Files, again.Files) {
			t.Errorf("%q is read as %v, %v", written.String(), again.Files, err)
		}
	})
}

func TestAFailedScanFindsNoWrite(t *testing.T) {
	n := newNode(t)
	n.start("a", "dir/file=1")
	var limit unix.Rlimit
	n.must(unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	n.with(func(v *Volume) error {
		defer unix.Setrlimit(unix.RLIMIT_NOFILE, &limit)
		err := v.Scan(func(int) { n.must(unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Max: limit.Max})) })
		if !errors.Is(err, unix.EMFILE) || n.state.Written != "" {
			t.Errorf("the scan has found a write to %q, with the error %v", n.state.Written, err)
		}
		return nil
	})
}

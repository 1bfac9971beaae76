//go:build root

package build

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/session"
	"github.com/moby/moby/api/types/build"
	"github.com/tonistiigi/fsutil"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/api/filebatch"
)

// TestDirectoriesAreKept checks that a build sees the client's current files, whatever the daemon keeps from
// earlier builds, and that builds of the same files share one copy.
func TestDirectoriesAreKept(t *testing.T) {
	r := newRig(t)
	c := r.kitClient()
	for _, way := range []string{"BuildKit's", "filebatch"} {
		from := t.TempDir()
		at := func(name string) string { return filepath.Join(from, name) }
		write := func(name, text string) {
			t.Helper()
			if err := os.WriteFile(at(name), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		build := func(to string) error {
			dir, err := fsutil.NewFS(from)
			if err != nil {
				return err
			}
			if way == "filebatch" {
				dir = filebatch.Directory{FS: dir, Root: from}
			}
			opt := client.SolveOpt{
				Frontend: "dockerfile.v0", LocalMounts: map[string]fsutil.FS{"context": dir, "dockerfile": dir}, SharedKey: way,
				Exports: []client.ExportEntry{{Type: client.ExporterLocal, OutputDir: to}},
			}
			if way == "filebatch" {
				files, err := filebatch.NewProvider(opt.LocalMounts)
				if err != nil {
					return err
				}
				opt.Session = []session.Attachable{files}
			}
			_, err = c.Solve(t.Context(), nil, opt, nil)
			return err
		}
		for d := range 40 {
			if err := os.MkdirAll(at(fmt.Sprint("ä/", d)), 0o755); err != nil {
				t.Fatal(err)
			}
			write(fmt.Sprintf("ä/%d/file", d), strings.Repeat("x", d*4000))
		}
		write("Dockerfile", "FROM scratch\nCOPY ä /")
		// keepTime changes a file but keeps its size and modification time, which are all that BuildKit's
		// clients send to detect changes.
		keepTime := func(name string, change func() error) func() error {
			return func() error {
				st, err := os.Stat(at(name))
				if err != nil || way != "filebatch" {
					return err
				}
				return errors.Join(change(), os.Chtimes(at(name), time.Time{}, st.ModTime()))
			}
		}
		for _, change := range []func() error{
			func() error { return nil },
			func() error { return nil },
			func() error { write("ä/3/file", "another"); return nil },
			func() error { return os.Remove(at("ä/4/file")) },
			func() error { return os.Rename(at("ä/5"), at("ä/4/file")) },
			func() error { return os.Chmod(at("ä/6/file"), 0o751) },
			func() error { return os.Symlink("../8", at("ä/7/link")) },
			func() error { return os.Link(at("ä/8/file"), at("ä/9/same")) },
			keepTime("ä/3/file", func() error { write("ä/3/file", "ANOTHER"); return nil }),
			keepTime("ä/3/file", func() error { write("new", "a third"); return os.Rename(at("new"), at("ä/3/file")) }),
			keepTime("ä/8/file", func() error { write("ä/8/file", strings.Repeat("y", 8*4000)); return nil }), // also changes its hard link
		} {
			if err := change(); err != nil {
				t.Fatal(err)
			}
			to := t.TempDir()
			if err := build(to); err != nil {
				t.Fatal(err)
			}
			r.awaitRelease()
			if d := cmp.Diff(outline(t, at("ä")), outline(t, to)); d != "" {
				t.Fatalf("%s: %s", way, d)
			}
		}
		var all errgroup.Group
		for range 3 {
			to := t.TempDir()
			all.Go(func() error { return build(to) })
		}
		if err := all.Wait(); err != nil {
			t.Fatal(err)
		}
	}
	if n := r.copies(); n != 2 {
		t.Errorf("the daemon keeps %d copies, want one for each protocol", n)
	}
}

// awaitRelease returns the records of the cache when none is in use. BuildKit releases them after it has answered,
// and a build that comes before that makes its own copy of a changed directory.
func (r *rig) awaitRelease() []build.CacheRecord {
	r.t.Helper()
	for tries := 0; ; tries++ {
		du, err := r.DiskUsage(r.t.Context())
		if err != nil || tries == 1000 {
			r.t.Fatalf("%d records of the cache are in use: %v", du.ActiveCount, err)
		}
		if du.ActiveCount == 0 {
			return du.Items
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// copies counts the copies of contexts that are larger than 1 MiB.
func (r *rig) copies() (n int) {
	r.t.Helper()
	for _, u := range r.awaitRelease() {
		if u.Description == "local source for context" && u.Size > 1<<20 {
			n++
		}
	}
	return n
}

// TestContextsOfClassicBuilds checks that builds of one Dockerfile share a copy, whatever their tags, and
// that the number of copies is limited.
func TestContextsOfClassicBuilds(t *testing.T) {
	r := newRig(t)
	build := func(of, run int) {
		t.Helper()
		body := pack(t, map[string]string{"Dockerfile": fmt.Sprintf("FROM scratch\nCOPY . /%d", of), "data": strings.Repeat(fmt.Sprint(of), 2<<20)})
		if out, err := r.classic(Request{Tags: []string{fmt.Sprintf("c%d:%d", of, run)}, Body: body}); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		r.awaitRelease()
	}
	for run := range 3 {
		build(0, run)
		build(1, run)
	}
	if n := r.copies(); n != 2 {
		t.Errorf("two contexts have %d copies", n)
	}
	most := len(r.contexts.all)
	for of := range most + 3 {
		build(of, 4)
	}
	if n := r.copies(); n != most {
		t.Errorf("%d copies, want the maximum of %d", n, most)
	}
	if _, err := r.Prune(t.Context(), PruneOptions{All: true}); err != nil || r.copies() > 0 {
		t.Errorf("%d copies are left, %v", r.copies(), err)
	}
}

// TestClassicContextsDifferByContents covers generated archives, in which all files have the same
// modification time and a changed file may keep its size. make considers files with equal times up to date.
func TestClassicContextsDifferByContents(t *testing.T) {
	r := newRig(t)
	for _, text := range []string{"one", "two", "six", "one"} {
		body := pack(t, map[string]string{"Dockerfile": "FROM busybox\nCOPY . /in\nRUN cat /in/data && echo && stat -c %y /in/*", "data": text})
		out, err := r.classic(Request{NoCache: true, Body: body})
		if err != nil || !strings.Contains(out, "\n"+text+"\n") || strings.Count(out, "1970-01-01 00:00:00.000000000") != 2 {
			t.Errorf("%s: %v\n%s", text, err, out)
		}
	}
}

// outline lists the files below a directory with their content. It omits modification times, which are not
// part of BuildKit's cache keys.
func outline(t *testing.T, root string) (all []string) {
	t.Helper()
	err := filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil || p == root {
			return err
		}
		st, err := d.Info()
		if err != nil {
			return err
		}
		var text []byte
		if d.Type().IsRegular() {
			if text, err = os.ReadFile(p); err != nil {
				return err
			}
		}
		all = append(all, fmt.Sprintf("%s %v %x", strings.TrimPrefix(p, root), st.Mode(), sha256.Sum256(text)))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

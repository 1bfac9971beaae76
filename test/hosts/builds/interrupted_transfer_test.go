//go:build root

package builds

import (
	"archive/tar"
	"crypto/rand"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/testregistry"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const half = 16 << 20 // half the size of the data in transfer when the daemon is killed

// TestDaemonKilledMidTransfer kills the daemon during a pull, push, load, import, build, commit or
// copy. No existing data is lost, and no partial data remains after the restart.
func TestDaemonKilledMidTransfer(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, "--daemon-arg=--insecure-registry=0.0.0.0/0", "m1")
	f.Load("busybox", "m1")
	dir := t.TempDir()
	blob := filepath.Join(dir, "blob")
	random := make([]byte, 2*half)
	rand.Read(random)
	fleet.WriteFile(t, blob, string(random))
	fleet.WriteFile(t, filepath.Join(dir, "Dockerfile"), "FROM busybox\nCOPY blob /\n")

	var held atomic.Pointer[chan struct{}] // closed when half a blob is transferred; if nil, nothing stalls
	begun := func(r *http.Request) {       // stalls the request until its connection breaks
		close(*held.Swap(nil))
		<-r.Context().Done()
	}
	hub := testregistry.Start(f, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if held.Load() != nil && strings.Contains(r.URL.Path, "/blobs/") {
			if r.Method == http.MethodGet {
				w = &testregistry.HalfWriter{ResponseWriter: w, Left: half, Then: func() { begun(r) }}
			} else if r.ContentLength > half || r.ContentLength < 0 {
				io.CopyN(io.Discard, r.Body, half)
				begun(r)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
	f.Do("m1", "build -q -t "+hub+"/app", dir)
	f.Do("m1", "push -q "+hub+"/app")
	f.Do("m1", "run -d --name box "+hub+"/app sh -c", "sleep 10000")
	f.Do("m1", "exec box sh -c", "cat /blob /blob /blob /blob >/more")
	f.Do("m1", "tag "+hub+"/app "+hub+"/other")
	images := f.Do("m1", "images -q --no-trunc")

	archive := func(w io.Writer) { // writes half an archive
		tw := tar.NewWriter(w)
		tw.WriteHeader(&tar.Header{Name: "blob", Mode: 0o644, Size: 2 * half, Typeflag: tar.TypeReg})
		tw.Write(random[:half])
	}
	var before int64
	for _, c := range []struct {
		line  string
		input bool // stdin gets half an archive and stays open
		hub   bool // the registry stalls the transfer
	}{
		{line: "push " + hub + "/new", hub: true},
		{line: "load", input: true},
		{line: "import - half", input: true},
		{line: "build -t half -", input: true},
		{line: "cp - box:/", input: true},
		{line: "commit box half"},
		{line: "pull " + hub + "/app", hub: true},
	} {
		verb, _, _ := strings.Cut(c.line, " ")
		t.Run(verb, func(t *testing.T) {
			f := f.In(t)
			switch verb {
			case "push":
				fleet.WriteFile(t, filepath.Join(dir, "Dockerfile"), "FROM busybox\nRUN cat /bin/busybox >/new; head -c 33554432 /dev/urandom >/blob\n")
				f.Do("m1", "build -q -t "+hub+"/new", dir)
				images = f.Do("m1", "images -q --no-trunc")
			case "pull":
				f.Do("m1", "rm -f box")
				large := "find " + f.DataRoot("m1") + "/containerd/content/blobs -size +8M 2>/dev/null | wc -l"
				with := f.Inside("m1", large)
				f.Do("m1", "rmi "+hub+"/app "+hub+"/other")
				f.Do("m1", "builder prune -af")
				f.Eventually("the layer is deleted", func() string { // until then, a pull takes it from the disk
					if f.Inside("m1", large) == with {
						return "it is still there"
					}
					return ""
				})
				images = f.Do("m1", "images -q --no-trunc")
			}
			if verb == "push" || verb == "commit" || verb == "pull" { // an interrupted cp leaves partial data
				f.Do("m1", "builder prune -af")
				waitDiskIdle(f)
				before = used(f, "m1")
			}
			through := make(chan struct{})
			if c.hub {
				held.Store(&through)
			}
			cmd := exec.Command(fleet.SkepBin(), strings.Fields(c.line)...)
			cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+f.Socket("m1"))
			in, err := cmd.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			if c.input {
				go archive(in)
			}
			if c.hub {
				select {
				case <-through:
				case <-time.After(fleet.Patience):
					t.Fatal("no blob is transferred")
				}
			} else {
				f.Eventually("it is in the midst of it", func() string {
					if used(f, "m1") < before+half/4 {
						return "nothing has come yet"
					}
					return ""
				})
			}
			f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "m1", "kill -9 $(cat /run/skep.pid)")
			in.Close()
			if err := cmd.Wait(); err == nil {
				t.Error("it went well")
			}
			f.Eventually("the daemon is back", func() string { return f.Try("m1", "version").Err })
			if verb == "build" { // a partial context stays in the build cache, like everything fetched
				f.Do("m1", "builder prune -af")
			}
			f.Eventually("nothing is left", func() string {
				if now := used(f, "m1"); now > before+half/8 && verb != "cp" { // data copied into a container stays there
					return "the disk holds more than before"
				}
				return ""
			})
			if now := f.Do("m1", "images -q --no-trunc"); now != images {
				t.Errorf("images were\n%s\nand are\n%s", images, now)
			}
			if verb != "pull" && f.Do("m1", "inspect --format {{.State.Status}} box") != "running" {
				t.Error("the container does not run")
			}
		})
	}
	f.Do("m1", "run --rm "+hub+"/app sh -c", "ls /blob")
}

// used returns the size of the files in a machine's data root.
func used(f *fleet.Fleet, machine string) (bytes int64) {
	filepath.WalkDir(filepath.Join(f.Root, machine, "data"), func(_ string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			if fi, err := d.Info(); err == nil {
				bytes += fi.Size()
			}
		}
		return nil
	})
	return bytes
}

// waitDiskIdle waits until disk usage stops changing, which means that garbage collection is done.
func waitDiskIdle(f *fleet.Fleet) {
	f.T.Helper()
	last, since := int64(-1), time.Time{}
	f.Eventually("the disk is at rest", func() string {
		if now := used(f, "m1"); now != last {
			last, since = now, time.Now()
		} else if time.Since(since) > 3*time.Second {
			return ""
		}
		return "it changes"
	})
}

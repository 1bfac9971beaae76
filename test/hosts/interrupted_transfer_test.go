package hosts

import (
	"archive/tar"
	"crypto/rand"
	"errors"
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
)

const half = 16 << 20 // half the size of the data in transfer when the daemon is killed

// TestDaemonKilledMidTransfer kills the daemon during a pull, push, load, import, build, commit or
// copy. No existing data is lost, and no partial data remains after the restart.
func TestDaemonKilledMidTransfer(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "--daemon-arg=--insecure-registry=0.0.0.0/0", "m1")
	f.load("busybox", "m1")
	dir := t.TempDir()
	blob := filepath.Join(dir, "blob")
	random := make([]byte, 2*half)
	rand.Read(random)
	writeFile(t, blob, string(random))
	writeFile(t, filepath.Join(dir, "Dockerfile"), "FROM busybox\nCOPY blob /\n")

	var held atomic.Pointer[chan struct{}] // closed when half a blob is transferred; if nil, nothing stalls
	begun := func(r *http.Request) {       // stalls the request until its connection breaks
		close(*held.Swap(nil))
		<-r.Context().Done()
	}
	hub := f.registry(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if held.Load() != nil && strings.Contains(r.URL.Path, "/blobs/") {
			if r.Method == http.MethodGet {
				w = &halfWriter{ResponseWriter: w, left: half, then: func() { begun(r) }}
			} else if r.ContentLength > half || r.ContentLength < 0 {
				io.CopyN(io.Discard, r.Body, half)
				begun(r)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
	f.do("m1", "build -q -t "+hub+"/app", dir)
	f.do("m1", "push -q "+hub+"/app")
	f.do("m1", "run -d --name box "+hub+"/app sh -c", "sleep 10000")
	f.do("m1", "exec box sh -c", "cat /blob /blob /blob /blob >/more")
	f.do("m1", "tag "+hub+"/app "+hub+"/other")
	images := f.do("m1", "images -q --no-trunc")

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
			f := f.in(t)
			switch verb {
			case "push":
				writeFile(t, filepath.Join(dir, "Dockerfile"), "FROM busybox\nRUN cat /bin/busybox >/new; head -c 33554432 /dev/urandom >/blob\n")
				f.do("m1", "build -q -t "+hub+"/new", dir)
				images = f.do("m1", "images -q --no-trunc")
			case "pull":
				f.do("m1", "rm -f box")
				large := "find " + f.data("m1") + "/containerd/content/blobs -size +8M 2>/dev/null | wc -l"
				with := f.inside("m1", large)
				f.do("m1", "rmi "+hub+"/app "+hub+"/other")
				f.do("m1", "builder prune -af")
				f.eventually("the layer is deleted", func() string { // until then, a pull takes it from the disk
					if f.inside("m1", large) == with {
						return "it is still there"
					}
					return ""
				})
				images = f.do("m1", "images -q --no-trunc")
			}
			if verb == "push" || verb == "commit" || verb == "pull" { // an interrupted cp leaves partial data
				f.do("m1", "builder prune -af")
				f.waitDiskIdle()
				before = f.used("m1")
			}
			through := make(chan struct{})
			if c.hub {
				held.Store(&through)
			}
			cmd := exec.Command(skepBin(), strings.Fields(c.line)...)
			cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+filepath.Join(f.root, "m1", "skep.sock"))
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
				case <-time.After(patience):
					t.Fatal("no blob is transferred")
				}
			} else {
				f.eventually("it is in the midst of it", func() string {
					if f.used("m1") < before+half/4 {
						return "nothing has come yet"
					}
					return ""
				})
			}
			f.exec(nil, skepBin(), "machine", "ssh", "m1", "kill -9 $(cat /run/skep.pid)")
			in.Close()
			if err := cmd.Wait(); err == nil {
				t.Error("it went well")
			}
			f.eventually("the daemon is back", func() string { return f.try("m1", "version").err })
			if verb == "build" { // a partial context stays in the build cache, like everything fetched
				f.do("m1", "builder prune -af")
			}
			f.eventually("nothing is left", func() string {
				if now := f.used("m1"); now > before+half/8 && verb != "cp" { // data copied into a container stays there
					return "the disk holds more than before"
				}
				return ""
			})
			if now := f.do("m1", "images -q --no-trunc"); now != images {
				t.Errorf("images were\n%s\nand are\n%s", images, now)
			}
			if verb != "pull" && f.do("m1", "inspect --format {{.State.Status}} box") != "running" {
				t.Error("the container does not run")
			}
		})
	}
	f.do("m1", "run --rm "+hub+"/app sh -c", "ls /blob")
}

// halfWriter writes up to left bytes, then calls then and fails.
type halfWriter struct {
	http.ResponseWriter
	left int
	then func()
}

func (h *halfWriter) Write(p []byte) (int, error) {
	if h.left -= len(p); h.left < 0 {
		h.ResponseWriter.(http.Flusher).Flush()
		h.then()
		return 0, errors.New("cut off")
	}
	return h.ResponseWriter.Write(p)
}

// used returns the size of the files in a machine's data root.
func (f *fleet) used(machine string) (bytes int64) {
	filepath.WalkDir(filepath.Join(f.root, machine, "data"), func(_ string, d fs.DirEntry, err error) error {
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
func (f *fleet) waitDiskIdle() {
	f.t.Helper()
	last, since := int64(-1), time.Time{}
	f.eventually("the disk is at rest", func() string {
		if now := f.used("m1"); now != last {
			last, since = now, time.Now()
		} else if time.Since(since) > 3*time.Second {
			return ""
		}
		return "it changes"
	})
}

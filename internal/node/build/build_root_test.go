//go:build root

package build

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/jsonstream"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/node/engine/layers"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/network"
	"github.com/skep-dev/skep/internal/node/runtime"
	"github.com/skep-dev/skep/internal/testenv"
)

// rig is a builder with its own root directories and the image busybox.
type rig struct {
	*Builder
	t      *testing.T
	root   string
	images *image.Store
	made   sync.Map // the ids of the images whose creation was published
}

// noNetworks is for builds whose RUN has only loopback. test/hosts tests builds with a network.
type noNetworks struct{ Networks }

func (noNetworks) Leave(context.Context, string) error { return nil }

func (noNetworks) HostGateway() ([]string, error) { return []string{"10.9.8.7"}, nil }

func (noNetworks) Join(context.Context, network.SandboxRequest) (*network.Sandbox, error) {
	return nil, errors.New("there is no network here")
}

func newRig(t *testing.T) *rig {
	t.Helper()
	testenv.NeedRoot(t)
	root, err := os.MkdirTemp("", "skep-build-")
	if err != nil {
		t.Fatal(err)
	}
	programs, err := runtime.Unpack(filepath.Join(root, "runtime"))
	if err != nil {
		t.Fatal(err)
	}
	store, err := layers.Open(t.Context(), layers.Config{Root: filepath.Join(root, "containerd")})
	if err != nil {
		t.Fatal(err)
	}
	r := &rig{t: t, root: root}
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	r.images = image.New(image.Config{
		Client: store.Client, Namespace: store.Namespace, Snapshotter: store.Snapshotter, Log: log,
		Publish: func(_ events.Type, action events.Action, image events.Actor) {
			if action == events.ActionCreate {
				r.made.Store(image.ID, true)
			}
		},
	})
	if _, err := r.images.Import(t.Context(), busybox(t), "busybox", "", []string{`CMD ["sh"]`}, nil); err != nil {
		t.Fatal(err)
	}
	parent := "/skep-test-" + filepath.Base(root)
	r.Builder = New(Config{
		Root: filepath.Join(root, "build"), Client: store.Client, Namespace: store.Namespace, Snapshotter: store.Snapshotter,
		CgroupParent: parent, Runc: programs.Runc, AppArmor: func() (string, error) { return "", nil },
		Images: r.images, Networks: noNetworks{}, Network: "none", Log: log, Host: new(hostinfo.Read(log)),
	})
	t.Cleanup(func() {
		r.awaitCleanup()
		if err := errors.Join(r.Close(), store.Close()); err != nil {
			t.Errorf("close: %v", err)
		}
		if mounts, err := os.ReadFile("/proc/self/mounts"); err != nil || strings.Contains(string(mounts), root) {
			t.Errorf("mounts left below %s: %v", root, err)
		}
		dirs, _ := filepath.Glob("/sys/fs/cgroup/*" + parent)
		for _, d := range append(dirs, "/sys/fs/cgroup"+parent) {
			os.Remove(filepath.Join(d, "buildkit"))
			os.Remove(d)
		}
		if err := os.RemoveAll(root); err != nil {
			t.Error(err)
		}
	})
	return r
}

// awaitCleanup waits until no container or context of a build is left.
func (r *rig) awaitCleanup() {
	r.t.Helper()
	var left []string
	for tries := 0; tries < 200; tries++ {
		left, _ = filepath.Glob(filepath.Join(r.root, "build", executorDir, "*", "config.json"))
		contexts, _ := filepath.Glob(filepath.Join(r.root, "build", contextsDir, "*"))
		if left = append(left, contexts...); len(left) == 0 {
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
	r.t.Errorf("builds left %v", left)
}

// busybox returns a tar of a minimal file system with busybox.
func busybox(t testing.TB) io.Reader {
	t.Helper()
	program, err := os.ReadFile("/bin/busybox")
	if err != nil {
		testenv.Missing(t, "busybox-static is not installed: %v", err)
	}
	entries := []tar.Header{{Name: "bin/", Typeflag: tar.TypeDir, Mode: 0o755}, {Name: "tmp/", Typeflag: tar.TypeDir, Mode: 0o1777}}
	for _, name := range strings.Fields("sh sleep cat echo true ls id ip stat touch") {
		entries = append(entries, tar.Header{Name: "bin/" + name, Typeflag: tar.TypeSymlink, Linkname: "busybox"})
	}
	return pack(t, map[string]string{"bin/busybox": string(program)}, entries...)
}

// pack returns a tar with the entries, followed by the files.
func pack(t testing.TB, files map[string]string, entries ...tar.Header) io.ReadCloser {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for _, h := range entries {
		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range files {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(text))}); err != nil {
			t.Fatal(err)
		}
		io.WriteString(w, text)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return io.NopCloser(&buf)
}

// classic builds like a client without BuildKit, and returns the output.
func (r *rig) classic(req Request) (string, error) {
	var out strings.Builder
	err := r.Build(r.t.Context(), "1", "", req, func(m jsonstream.Message) error {
		out.WriteString(m.Stream)
		return nil
	})
	return out.String(), err
}

func files(t *testing.T) map[string]string {
	inner, err := io.ReadAll(pack(t, map[string]string{"deep": "from inside\n"}))
	if err != nil {
		t.Fatal(err)
	}
	return map[string]string{"Dockerfile": stages, ".dockerignore": "secret\n.dockerignore\n", "data": "data\n", "secret": "s", "inner.tar": string(inner)}
}

// TestClassic checks that steps are reported in order and in Docker's format, and that a second build is
// cached.
func TestClassic(t *testing.T) {
	r := newRig(t)
	who := "bees"
	req := Request{Tags: []string{"hive:1", "hive"}, Args: map[string]*string{"WHO": &who}, Labels: map[string]string{"c": "d"}, Body: pack(t, files(t))}
	out, err := r.classic(req)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	at := 0
	for _, want := range []string{
		"Step 1/16 : ARG TAG=latest\n", "Step 2/16 : FROM busybox:$TAG AS made\n ---> " + r.images.ShortID(t.Context(), "busybox"), "Step 4/16 : RUN echo \"hello $WHO\"", " ---> Running in ",
		"hello bees\n", "Removing intermediate container ", "\nSeccomp:\t2\n", "Step 7/16 : RUN false\n ---> Skipped",
		"Step 12/16 : COPY . all/\n ---> ", "data\nfrom inside\nDockerfile\ndata\ninner.tar\n", "Step 16/16 : CMD [\"cat\", \"/app/hello\"]\n ---> ",
		"Successfully built ", "Successfully tagged hive:1\n", "Successfully tagged hive:latest\n",
	} {
		i := strings.Index(out[at:], want)
		if i < 0 {
			t.Fatalf("%q is missing from the output, or out of order:\n%s", want, out)
		}
		at += i
	}
	if !strings.Contains(out, "\x1b[91mcareful\n\x1b[0m") { // before the other output or after it
		t.Errorf("errors are not red:\n%s", out)
	}
	img, err := r.images.Resolve(t.Context(), "hive")
	if err != nil {
		t.Fatal(err)
	}
	if c := img.Config.Config; c.Labels["a"] != "b" || c.Labels["c"] != "d" || c.WorkingDir != "/app" || !strings.Contains(strings.Join(c.Env, " "), "GREETING=/app/hello") {
		t.Errorf("the image's configuration is %+v", c)
	}
	if !strings.Contains(out, "Successfully built "+strings.TrimPrefix(img.ID, "sha256:")[:12]) {
		t.Errorf("the output does not name the image %s:\n%s", img.ID, out)
	}

	req.Body = pack(t, files(t))
	if out, err = r.classic(req); err != nil || strings.Contains(out, "Running in") || strings.Count(out, "Using cache") < 5 || !strings.Contains(out, "LABEL a=b\n ---> Using cache\n") {
		t.Errorf("built again: %v\n%s", err, out)
	}
	req.Body, req.Quiet = pack(t, files(t)), true
	if out, err = r.classic(req); err != nil || out != img.ID+"\n" {
		t.Errorf("quietly: %v, %q", err, out)
	}

	byID := pack(t, map[string]string{"Dockerfile": "FROM " + r.images.ShortID(t.Context(), "hive") + "\nENV X=y"})
	if out, err = r.classic(Request{Body: byID}); err != nil {
		t.Errorf("from an id: %v\n%s", err, out)
	}

	if out, err = r.classic(Request{Body: pack(t, map[string]string{"Dockerfile": "FROM busybox\nRUN []\nRUN echo ran"})}); err != nil || !strings.Contains(out, "RUN []\n ---> ") || !strings.Contains(out, "\nran\n") {
		t.Errorf("with nothing to run: %v\n%s", err, out)
	}

	// The ONBUILD triggers of a base image are reported, and so are unused build arguments.
	base := pack(t, map[string]string{"Dockerfile": "FROM busybox\nONBUILD RUN echo triggered\nONBUILD ENV A=b"})
	if out, err = r.classic(Request{Tags: []string{"base"}, Body: base}); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	heir := pack(t, map[string]string{"Dockerfile": "ARG USED\nFROM base\nLABEL x=$USED"})
	out, err = r.classic(Request{Args: map[string]*string{"USED": &who, "NOPE": &who, "no_proxy": &who}, Body: heir})
	if err != nil || !strings.Contains(out, "FROM base\n# Executing 2 build triggers\n") || !strings.Contains(out, "\n[Warning] One or more build-args [NOPE] were not consumed\nSuccessfully built") {
		t.Errorf("with triggers: %v\n%s", err, out)
	}

	r.awaitRelease()
	du, err := r.DiskUsage(t.Context())
	if err != nil || du.TotalCount < 5 || du.TotalSize == 0 {
		t.Errorf("cache: %+v, %v", du, err)
	}
	if gone, err := r.Prune(t.Context(), PruneOptions{All: true}); err != nil || len(gone.CachesDeleted) < 5 {
		t.Errorf("pruned: %+v, %v", gone, err)
	}
	if _, err := r.images.Resolve(t.Context(), "hive"); err != nil {
		t.Errorf("pruning the cache removed the image: %v", err)
	}
}

// TestClassicErrors checks that errors have the messages of Docker's classic builder.
func TestClassicErrors(t *testing.T) {
	r := newRig(t)
	for name, c := range map[string]struct {
		req  Request
		text string // the Dockerfile
		code int    // the command's exit code; 0 for an invalid request
		want string
	}{
		"instruction": {text: "FROM busybox\nFOO x", want: "dockerfile parse error on line 2: unknown instruction: FOO"},
		"no stage":    {text: "ARG A", want: "No build stage in current context"},
		"empty":       {text: "", want: "cannot be empty"},
		"no step":     {text: "FROM scratch", want: "No image was generated. Is your Dockerfile empty?"},
		"file":        {text: "FROM scratch", req: Request{Dockerfile: "../../other"}, want: "Cannot locate specified Dockerfile: other"},
		"target":      {text: "FROM busybox", req: Request{Target: "x"}, want: "failed to reach build target x in Dockerfile"},
		"tag":         {text: "FROM busybox", req: Request{Tags: []string{"A:b"}}, want: `invalid reference format: "A:b"`},
		"network":     {text: "FROM busybox", req: Request{Network: "container:front"}, want: "cannot share the network of a container"},
		"host":        {text: "FROM busybox", req: Request{ExtraHosts: []string{"a"}}, want: "invalid host a"},
		"command":     {text: "FROM busybox\nRUN exit 7", code: 7, want: "The command '/bin/sh -c exit 7' returned a non-zero code: 7"},
		"copy":        {text: "FROM busybox\nCOPY nothing .", code: -1, want: "COPY failed: file not found in build context or excluded by .dockerignore: stat nothing: file does not exist"},
	} {
		c.req.Body = pack(t, map[string]string{"Dockerfile": c.text})
		out, err := r.classic(c.req)
		var failed *jsonstream.Error
		switch {
		case err == nil || !strings.Contains(err.Error(), c.want):
			t.Errorf("%s: got %v, want %q\n%s", name, err, c.want, out)
		case c.code == 0 && !errdefs.IsInvalidArgument(err) && !errdefs.IsNotImplemented(err):
			t.Errorf("%s: got %v, want invalid argument or not implemented", name, err)
		case c.code != 0 && (!errors.As(err, &failed) || failed.Code != max(0, c.code)):
			t.Errorf("%s: got %#v, want exit code %d", name, err, c.code)
		}
	}
	if _, err := r.classic(Request{Body: io.NopCloser(strings.NewReader("no tar at all, but longer than a block" + strings.Repeat(".", 600)))}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("no tar: %v", err)
	}
}

// TestHostileContext checks that names and links in a context cannot cause reads or writes outside of it.
func TestHostileContext(t *testing.T) {
	r := newRig(t)
	outside := filepath.Join(r.root, "outside")
	if err := os.WriteFile(outside, []byte("theirs"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.classic(Request{Body: pack(t, map[string]string{
		"../../../outside": "mine", "Dockerfile": "FROM scratch\nCOPY . /", "away/outside": "mine",
	}, tar.Header{Name: "away", Typeflag: tar.TypeSymlink, Linkname: r.root})})
	_, err := r.classic(Request{Dockerfile: "link", Body: pack(t, nil, tar.Header{Name: "link", Typeflag: tar.TypeSymlink, Linkname: outside})})
	if !errdefs.IsInvalidArgument(err) {
		t.Errorf("a Dockerfile that links outside the context: %v, want invalid argument", err)
	}
	_, err = r.classic(Request{Dockerfile: "pipe", Body: pack(t, nil, tar.Header{Name: "pipe", Typeflag: tar.TypeFifo, Mode: 0o644})})
	if !errdefs.IsInvalidArgument(err) {
		t.Errorf("a Dockerfile that is a pipe: %v", err)
	}
	_, err = r.classic(Request{Body: pack(t, nil, tar.Header{Name: "link", Typeflag: tar.TypeLink, Linkname: "../../nothing"})})
	if !errdefs.IsInvalidArgument(err) || strings.Contains(err.Error(), r.root) {
		t.Errorf("a dangling symlink: %v, want invalid argument without host paths", err)
	}
	// Only the header is sent, which announces the size.
	var bomb bytes.Buffer
	if err := tar.NewWriter(&bomb).WriteHeader(&tar.Header{Name: "bomb", Size: 1 << 50, Mode: 0o644}); err != nil {
		t.Fatal(err)
	}
	if _, err = r.classic(Request{Body: io.NopCloser(&bomb)}); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "nine tenths") {
		t.Errorf("a context larger than the disk: %v, want a refusal", err)
	}
	if text, err := os.ReadFile(outside); err != nil || string(text) != "theirs" {
		t.Errorf("a file outside the context contains %q, %v; want it unchanged", text, err)
	}
}

// TestCancel checks that a build leaves nothing behind if its client disconnects or cancels it. The rig
// checks for leftovers.
func TestCancel(t *testing.T) {
	r := newRig(t)
	for name, end := range map[string]func(cancel func()){
		"gone": func(cancel func()) { cancel() },
		"told": func(func()) { r.Cancel("b1") },
	} {
		ctx, cancel := context.WithCancel(t.Context())
		body := pack(t, map[string]string{"Dockerfile": "FROM busybox\nRUN echo begun " + name + "; sleep 1000"})
		err := r.Build(ctx, "1", "b1", Request{Body: body}, func(m jsonstream.Message) error {
			if strings.HasPrefix(m.Stream, "begun") {
				end(cancel)
			}
			return nil
		})
		cancel()
		if err == nil {
			t.Errorf("%s: the build succeeded, want it cancelled", name)
		}
		r.awaitCleanup()
	}
}

// TestQuietBuildPrintsOnlyImageID checks the stream messages of a quiet build, which the client prints as
// they are.
func TestQuietBuildPrintsOnlyImageID(t *testing.T) {
	r := newRig(t)
	for _, version := range []string{"1", "2"} {
		var out strings.Builder
		body := pack(t, map[string]string{"Dockerfile": "FROM busybox\nLABEL a=b"})
		err := r.Build(t.Context(), version, "", Request{Tags: []string{"quiet"}, Quiet: true, Body: body}, func(m jsonstream.Message) error {
			out.WriteString(m.Stream)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		img, err := r.images.Resolve(t.Context(), "quiet")
		if err != nil || out.String() != img.ID+"\n" {
			t.Errorf("version %s: output %q, %v; want only the image ID", version, out.String(), err)
		}
		if _, told := r.made.LoadAndDelete(img.ID); !told {
			t.Errorf("version %s has no event of the new image", version)
		}
	}
}

// TestConcurrentBuildsOfOneName checks that each build's image is kept, whichever gets the name, unless a
// concurrent prune reports that it has deleted it.
func TestConcurrentBuildsOfOneName(t *testing.T) {
	r := newRig(t)
	var ids [10]string
	build := func(round, i int) error {
		var out strings.Builder
		body := pack(t, map[string]string{"Dockerfile": fmt.Sprintf("FROM busybox\nLABEL n=%d-%d", round, i)})
		err := r.Build(t.Context(), fmt.Sprint(1+i%2), "", Request{Tags: []string{"same"}, Quiet: true, Body: body}, func(m jsonstream.Message) error {
			out.WriteString(m.Stream)
			return nil
		})
		ids[i] = strings.TrimSpace(out.String())
		return err
	}
	for round, prunes := range []int{0, 10} {
		var all errgroup.Group
		var pruned sync.Map
		for i := range ids {
			all.Go(func() error { return build(round, i) })
		}
		for range prunes {
			all.Go(func() error {
				_, err := r.Prune(t.Context(), PruneOptions{All: true})
				report, ierr := r.images.Prune(t.Context(), false, func(map[string]string, int64) bool { return true })
				for _, line := range report.ImagesDeleted {
					pruned.Store(line.Deleted, true)
				}
				return errors.Join(err, ierr)
			})
		}
		if err := all.Wait(); err != nil {
			t.Fatal(err)
		}
		named, err := r.images.Resolve(t.Context(), "same")
		if err != nil || !slices.Contains(ids[:], named.ID) {
			t.Errorf("the name resolves to %+v, %v; want one of the built images", named, err)
		}
		for _, id := range ids {
			_, gone := pruned.Load(id)
			if _, err := r.images.Resolve(t.Context(), id); gone != errdefs.IsNotFound(err) || !gone && err != nil {
				t.Errorf("%s: pruned %t, %v", id, gone, err)
			}
		}
		if prunes > 0 {
			continue
		}
		base, err := r.images.ID(t.Context(), "busybox")
		if err != nil {
			t.Fatal(err)
		}
		if in, err := r.images.Inspect(t.Context(), ids[0], image.InspectOptions{}); err != nil || in.Parent != base {
			t.Errorf("made without BuildKit of %q, want %s, %v", in.Parent, base, err)
		}
	}
}

func TestCompressedContexts(t *testing.T) {
	testenv.NeedRoot(t) // the files belong to root
	for _, name := range []string{"../image/testdata/image.tar.xz", "../image/testdata/image.tar.bz2"} {
		packed, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		dir := t.TempDir()
		if err := unpack(t.Context(), dir, bytes.NewReader(packed), nil); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if data, err := os.ReadFile(filepath.Join(dir, "manifest.json")); !bytes.Contains(data, []byte("packed:1")) {
			t.Errorf("%s: manifest.json is %q, %v", name, data, err)
		}
	}
}

// TestDamagedCache checks that a cache damaged by a power cut is discarded, and leaves nothing in containerd.
func TestDamagedCache(t *testing.T) {
	r := newRig(t)
	build := func() {
		t.Helper()
		if _, err := r.classic(Request{Body: pack(t, map[string]string{"Dockerfile": "FROM busybox\nRUN touch /x"})}); err != nil {
			t.Fatal(err)
		}
	}
	leases := func() int {
		all, err := r.cfg.Client.LeasesService().List(namespaces.WithNamespace(t.Context(), r.cfg.Namespace), `labels."containerd.io/gc.flat"`)
		if err != nil {
			t.Fatal(err)
		}
		return len(all)
	}
	build()
	before := leases()
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(r.cfg.Root, metadataFile)
	if err := os.Truncate(file, 3*int64(os.Getpagesize())); err != nil {
		t.Fatal(err)
	}
	r.Builder = New(r.cfg)
	build()
	// BuildKit releases the temporary leases of a build after it has answered.
	for end := time.Now().Add(time.Minute); leases() > before && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
	if after := leases(); before == 0 || after > before {
		t.Errorf("the cache had %d leases before it was damaged, and has %d", before, after)
	}
}

func TestClassicCacheFromNeedsALocalImage(t *testing.T) {
	r := newRig(t)
	const missing = "127.0.0.1:1/missing"
	for _, c := range []struct {
		from   []string
		cached bool
	}{{nil, false}, {nil, true}, {[]string{missing, "127.0.0.1:1/app"}, true}, {[]string{missing}, false}} {
		body := pack(t, map[string]string{"Dockerfile": "FROM busybox\nRUN echo $((6*7))"})
		out, err := r.classic(Request{Tags: []string{"127.0.0.1:1/app"}, CacheFrom: c.from, Body: body})
		if err != nil || strings.Contains(out, "\n42\n") == c.cached {
			t.Errorf("with %v, cached should be %t: %v\n%s", c.from, c.cached, err, out)
		}
	}
}

func TestCopyKeepsTypesOwnersModesTimesAndLinks(t *testing.T) {
	const dockerfile = `FROM busybox AS made
WORKDIR /tree/deep
RUN set -e; echo text >file; busybox ln file ../hard; busybox ln -s ../../outside link; busybox mkfifo -m 640 pipe; \
	busybox mknod -m 666 null c 1 3; busybox chown 12:34 . file; busybox chown -h 56:78 link; busybox chmod 2750 .; \
	busybox chmod 4511 file; touch -d @1000 file
FROM busybox
COPY --from=made /tree /copy
RUN cd /copy; stat -c '%n %A %u:%g' deep deep/*; stat -c '%n %h links, from %Y' hard; stat -c '%n %t,%T' deep/null; \
	busybox readlink deep/link; cat hard
`
	out, err := newRig(t).classic(Request{Body: pack(t, map[string]string{"Dockerfile": dockerfile})})
	const want = `deep drwxr-s--- 12:34
deep/file -r-s--x--x 12:34
deep/link lrwxrwxrwx 56:78
deep/null crw-rw-rw- 0:0
deep/pipe prw-r----- 0:0
hard 2 links, from 1000
deep/null 1,3
../../outside
text
`
	if err != nil || !strings.Contains(out, want) {
		t.Errorf("%v\n%s\nwant\n%s", err, out, want)
	}
}

//go:build root

package whoami

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"maps"
	"testing"
	"testing/fstest"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/embedded"
	"github.com/skep-dev/skep/internal/node/engine/layers"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/testenv"
)

func newStore(t *testing.T) *image.Store {
	t.Helper()
	testenv.NeedRoot(t)
	l, err := layers.Open(t.Context(), layers.Config{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return image.New(image.Config{Client: l.Client, Snapshotter: l.Snapshotter, Keep: []string{Image}})
}

func TestEnsure(t *testing.T) {
	if _, err := fs.Stat(embedded.Whoami(), "whoami.tar.gz"); errors.Is(err, fs.ErrNotExist) {
		testenv.Missing(t, "scripts/build-whoami.sh has not run")
	}
	s := newStore(t)
	for range 2 {
		if err := Ensure(t.Context(), s); err != nil {
			t.Fatal(err)
		}
	}
	img, err := s.Resolve(t.Context(), "skep/whoami")
	if err != nil {
		t.Fatal(err)
	}
	if img.Config.Config.Entrypoint[0] != "/whoami" || img.Config.Config.Labels["skep.env.templates"] != "true" {
		t.Errorf("%+v", img.Config.Config)
	}
	if d, err := s.Digest(t.Context(), "skep/whoami", nil); err != nil || d.Descriptor.Digest == "" {
		t.Errorf("its digest is not known without a registry: %+v, %v", d, err)
	} else if len(d.Platforms) != 0 {
		t.Errorf("platforms = %+v, want none, so that services run on any node", d.Platforms)
	}
	// A newer skep replaces the image.
	tar, err := fs.ReadFile(embedded.Whoami(), "whoami.tar.gz")
	if err != nil {
		t.Fatal(err)
	}
	newer := fstest.MapFS{"version": {Data: []byte("other\n")}, "whoami.tar.gz": {Data: []byte("broken")}}
	if err := ensure(t.Context(), s, newer, ""); err == nil {
		t.Error("an older version was kept")
	}
	newer["whoami.tar.gz"].Data = tar
	if err := ensure(t.Context(), s, newer, ""); err != nil {
		t.Error(err)
	}
}

// TestSweep checks that an earlier version's image is removed once a newer one has its tag.
func TestSweep(t *testing.T) {
	tar, err := fs.ReadFile(embedded.Whoami(), "whoami.tar.gz")
	if errors.Is(err, fs.ErrNotExist) {
		testenv.Missing(t, "scripts/build-whoami.sh has not run")
	}
	if err != nil {
		t.Fatal(err)
	}
	s := newStore(t)
	if err := s.Load(t.Context(), bytes.NewReader(tar), nil); err != nil {
		t.Fatal(err)
	}
	count := func() int {
		t.Helper()
		if err := Sweep(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		all, err := s.List(t.Context(), image.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return len(all)
	}
	if n := count(); n != 1 {
		t.Fatalf("%d images with the current name, want 1", n)
	}
	// A newer version takes the name. It differs in its configuration.
	z, err := gzip.NewReader(bytes.NewReader(tar))
	if err != nil {
		t.Fatal(err)
	}
	newer, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	newer = bytes.Replace(newer, []byte(`"StopSignal":"SIGTERM"`), []byte(`"StopSignal":"SIGQUIT"`), 1)
	if err := s.Load(t.Context(), bytes.NewReader(newer), nil); err != nil {
		t.Fatal(err)
	}
	if all, err := s.List(t.Context(), image.ListOptions{}); err != nil || len(all) != 2 {
		t.Fatalf("%d images before the sweep, %v", len(all), err)
	}
	if n := count(); n != 1 {
		t.Errorf("%d images after an upgrade", n)
	}
}

func TestBuildWithoutImage(t *testing.T) {
	if err := ensure(t.Context(), newStore(t), fstest.MapFS{}, ""); !errdefs.IsNotImplemented(err) {
		t.Errorf("got %v", err)
	}
}

// TestImageOfTheProgram checks that a build without the embedded image creates one that differs only in its
// binary.
func TestImageOfTheProgram(t *testing.T) {
	if _, err := fs.Stat(embedded.Whoami(), "whoami.tar.gz"); errors.Is(err, fs.ErrNotExist) {
		testenv.Missing(t, "scripts/build-whoami.sh has not run")
	}
	s := newStore(t)
	config := func() any {
		img, err := s.Resolve(t.Context(), Image)
		if err != nil {
			t.Fatal(err)
		}
		config := img.Config.Config
		if config.Labels[Label] == "" {
			t.Error("the image has no version")
		}
		config.Labels = maps.Clone(config.Labels)
		delete(config.Labels, Label)
		return config
	}
	if err := Ensure(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	want := config()
	for range 2 {
		if err := ensure(t.Context(), s, fstest.MapFS{}, "/proc/self/exe"); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff(want, config()); diff != "" {
		t.Error(diff)
	}
}

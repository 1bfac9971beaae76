//go:build root

package layers

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/disk/boltfile"
	"github.com/skep-dev/skep/internal/testenv"
)

// TestDamagedDatabases checks that nothing is lost if there is a copy. Without one, no garbage is collected
// while a container's file system is missing.
func TestDamagedDatabases(t *testing.T) {
	testenv.NeedRoot(t)
	cfg := Config{Root: t.TempDir()}
	ctx := namespaces.WithNamespace(t.Context(), "skep")
	needed := map[string]string{}
	reopen := func(damage ...string) *Store {
		t.Helper()
		for _, name := range damage {
			if err := os.Truncate(filepath.Join(cfg.Root, name), 5000); err != nil {
				t.Fatal(err)
			}
		}
		s, err := Open(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	has := func(s *Store) bool {
		_, err := s.Client.SnapshotService(s.Snapshotter).Stat(ctx, "c")
		return err == nil
	}
	s := reopen()
	needed["c"] = s.Snapshotter
	if _, err := s.Client.SnapshotService(s.Snapshotter).Prepare(ctx, "c", ""); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	db := filepath.Join(s.Snapshotter, "metadata.db")
	for _, damage := range []string{metaFile, db} {
		s = reopen(damage)
		if !has(s) {
			t.Errorf("after %s was truncated the snapshot is lost", damage)
		}
		if err := s.ResumeGC(ctx, needed); err != nil || s.files.gcSuspended() {
			t.Errorf("ResumeGC with all snapshots present: %v; want success and trusted metadata", err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}

	s = reopen(metaFile, metaFile+".copy")
	defer s.Close()
	if has(s) {
		t.Error("the snapshot is there without a database")
	}
	if err := s.Collect(ctx); err != nil {
		t.Error(err)
	}
	if err := s.ResumeGC(ctx, needed); err == nil || !s.files.gcSuspended() {
		t.Errorf("a container has lost its file system, and that is not reported: %v", err)
	}
	left, err := filepath.Glob(filepath.Join(cfg.Root, s.Snapshotter, "snapshots", "*", "fs"))
	if err != nil || len(left) == 0 {
		t.Errorf("the snapshot's files were removed: %v", err)
	}
}

func TestDatabasesAreCopiedAfterImagesAndSeldomAfterContainers(t *testing.T) {
	testenv.NeedRoot(t)
	cfg := Config{Root: t.TempDir()}
	s, err := Open(t.Context(), cfg) // outside of the bubble, since containerd's event bus never ends
	if err != nil {
		t.Fatal(err)
	}
	s.stop()
	<-s.done
	synctest.Test(t, func(t *testing.T) {
		ctx := namespaces.WithNamespace(t.Context(), "skep")
		s.start(ctx)
		defer s.Close()
		copiedAfter := func(change error, wait time.Duration) bool {
			t.Helper()
			time.Sleep(wait)
			original, err := boltfile.Check(filepath.Join(cfg.Root, metaFile))
			if change != nil || err != nil {
				t.Fatal(change, err)
			}
			copied, _ := boltfile.Check(filepath.Join(cfg.Root, metaFile+".copy"))
			return copied == original
		}
		if !copiedAfter(nil, time.Minute) {
			t.Error("no copy after the start")
		}
		if copiedAfter(s.CreateLayer(ctx, "owner", "c", ""), time.Minute) {
			t.Error("a container has caused a copy at once")
		}
		if !copiedAfter(nil, copyInterval) {
			t.Error("the container never reaches the copy")
		}
		if !copiedAfter(content.WriteBlob(ctx, s.Client.ContentStore(), "layer", strings.NewReader("x"), ocispec.Descriptor{Size: 1}), time.Minute) {
			t.Error("no copy after a new blob")
		}
	})
}

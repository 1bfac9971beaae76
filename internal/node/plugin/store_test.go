//go:build root

package plugin

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/testenv"
)

// newConfig returns the configuration of a Store with real layers.
func newConfig(t *testing.T) Config {
	testenv.NeedRoot(t)
	root, log := t.TempDir(), slog.New(slog.DiscardHandler)
	layers, err := engine.OpenLayers(t.Context(), engine.Config{DataRoot: root})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { layers.Close() })
	images := image.New(image.Config{Client: layers.Client, Namespace: layers.Namespace, Snapshotter: layers.Snapshotter})
	return Config{
		Dir: filepath.Join(root, "plugins"), RunDir: filepath.Join(root, "run"), Engine: engine.Config{Layers: layers},
		Files: image.Plugins{Store: images, Owner: root}, Registry: pluginclient.New(pluginclient.Dirs{}),
		Users: func(string) (now, later []string) { return nil, nil }, Changed: func() {},
		Publish: func(events.Type, events.Action, events.Actor) {}, Health: health.New(log), Log: log,
	}
}

func open(t *testing.T, cfg Config) *Store {
	t.Helper()
	s, err := Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func create(t *testing.T, s *Store, name string) error {
	var env []string
	for i := range 8 {
		env = append(env, fmt.Sprintf(`{"name": "V%d", "settable": ["value"]}`, i))
	}
	config := `{` + volumeInterface + `, "env": [` + strings.Join(env, ",") + `]}`
	return s.Create(t.Context(), name, bytes.NewReader(archiveOf(t, config)))
}

// checkStored checks how many plugins have files, and how many a directory.
func checkStored(t *testing.T, cfg Config, want int) {
	t.Helper()
	leases, err := cfg.Engine.Layers.Client.LeasesService().List(namespaces.WithNamespace(t.Context(), cfg.Engine.Layers.Namespace))
	dirs, _ := os.ReadDir(cfg.Dir)
	if err != nil || len(leases) != want || len(dirs) != want {
		t.Errorf("%d leases and %d directories, want %d: %v", len(leases), len(dirs), want, err)
	}
}

func TestConcurrentCommands(t *testing.T) {
	cfg := newConfig(t)
	s := open(t, cfg)
	succeeded := func(do func(i int) error) int32 {
		var n atomic.Int32
		var all sync.WaitGroup
		for i := range 8 {
			all.Go(func() {
				if do(i) == nil {
					n.Add(1)
				}
			})
		}
		all.Wait()
		return n.Load()
	}
	if n := succeeded(func(int) error { return create(t, s, "registry.example:5000/team/x:1.2") }); n != 1 {
		t.Fatalf("%d plugins of one name", n)
	}
	checkStored(t, cfg, 1)
	id := s.List()[0].ID
	succeeded(func(i int) error { return s.Set(t.Context(), id[:12], []string{fmt.Sprintf("V%d=1", i)}) })
	if env := open(t, cfg).List()[0].Settings.Env; len(env) != 8 {
		t.Errorf("settings were lost: %q", env)
	}
	if n := succeeded(func(int) error { return s.Remove(t.Context(), id, false) }); n != 1 {
		t.Errorf("%d removals", n)
	}
	checkStored(t, cfg, 0)
}

func TestOpenRemovesWhatAnInterruptedCommandHasLeft(t *testing.T) {
	cfg := newConfig(t)
	s := open(t, cfg)
	for _, name := range []string{"whole", "cut"} {
		if err := create(t, s, name); err != nil {
			t.Fatal(err)
		}
	}
	// This is the state before the last write of an installation, and after the first of a removal.
	if err := atomicfile.Remove(filepath.Join(s.named("cut:latest").dir(), recordFile)); err != nil {
		t.Fatal(err)
	}
	if list := open(t, cfg).List(); len(list) != 1 || list[0].Name != "whole:latest" {
		t.Errorf("%+v", list)
	}
	checkStored(t, cfg, 1)
}

func TestDamagedRecordIsReportedAndKeepsItsFiles(t *testing.T) {
	cfg := newConfig(t)
	s := open(t, cfg)
	if err := create(t, s, "torn"); err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob(filepath.Join(s.named("torn:latest").dir(), "*"))
	for _, file := range files {
		if err := os.WriteFile(file, []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if open(t, cfg); len(cfg.Health.Details(health.Damaged)) != 1 {
		t.Errorf("warnings: %q", cfg.Health.Warnings())
	}
	checkStored(t, cfg, 1)
}

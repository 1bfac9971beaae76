package spec

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/hostinfo"
)

// TestDiscard checks that only limits that the kernel does not support are removed.
func TestDiscard(t *testing.T) {
	for _, c := range []struct {
		name, file string
		unified    bool
		warnings   int
		weight     uint16
	}{
		{"v1 without weights", "", false, 2, 0},
		{"v1 with bfq", "blkio/skep/blkio.bfq.weight", false, 0, 300},
		{"v2 without weights", "", true, 4, 0},
		{"v2 with weights", "skep/io.weight", true, 2, 300},
	} {
		h := hostinfo.Host{Cgroups: t.TempDir(), Unified: c.unified}
		if c.file != "" {
			if err := os.MkdirAll(filepath.Join(h.Cgroups, filepath.Dir(c.file)), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(h.Cgroups, c.file), nil, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		yes, ten := true, int64(10)
		r := container.Resources{BlkioWeight: 300, BlkioWeightDevice: []*blkiodev.WeightDevice{{}}, MemorySwappiness: &ten, OomKillDisable: &yes}
		if got := (Daemon{Host: h}).Discard(&r); len(got) != c.warnings || r.BlkioWeight != c.weight || (r.MemorySwappiness == nil) != c.unified {
			t.Errorf("%s: %q %+v", c.name, got, r)
		}
	}
}

func TestCPUSharesNeedTheirController(t *testing.T) {
	for controllers, want := range map[string]int64{"cpuset cpu io\n": 512, "cpuset memory\n": 0} {
		h := hostinfo.Host{Cgroups: t.TempDir(), Unified: true}
		if err := os.WriteFile(filepath.Join(h.Cgroups, "cgroup.controllers"), []byte(controllers), 0o644); err != nil {
			t.Fatal(err)
		}

		r := container.Resources{CPUShares: 512}
		warnings := Daemon{Host: h}.Discard(&r)

		if r.CPUShares != want || (len(warnings) == 0) != (want != 0) {
			t.Errorf("with %q: %d shares and the warnings %q", controllers, r.CPUShares, warnings)
		}
	}
}

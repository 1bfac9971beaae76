package spec

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/engine/record"
)

func TestThermalThrottleCountersAreMasked(t *testing.T) {
	sys := t.TempDir()
	var want []string
	for _, cpu := range []string{"cpu0", "cpu1", "cpu11"} {
		want = append(want, filepath.Join(sys, "devices/system/cpu", cpu, "thermal_throttle"))
	}
	for _, dir := range append(want, filepath.Join(sys, "devices/system/cpu/cpufreq")) {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	original := defaultMasked
	t.Cleanup(func() { defaultMasked = original })
	defaultMasked = maskedWithSysfs(sys) // virtual machines have no such counters
	s, _, err := Daemon{Host: roomy()}.New(record.Record{Config: &container.Config{}, HostConfig: &container.HostConfig{}}, Start{})
	if err != nil {
		t.Fatal(err)
	}
	if want = slices.Concat(maskedPaths, want); !slices.Equal(s.Linux.MaskedPaths, want) {
		t.Errorf("%q, want %q", s.Linux.MaskedPaths, want)
	}
}

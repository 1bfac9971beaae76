package spec

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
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
	if got := thermalThrottlePaths(sys); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

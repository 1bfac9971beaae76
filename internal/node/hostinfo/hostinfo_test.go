package hostinfo

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestRead(t *testing.T) {
	h := Read(slog.New(slog.DiscardHandler))
	if h.CPUs < 1 || h.Memory < 1<<20 || h.Hostname == "" || h.Kernel == "" || h.Machine == "" || h.OS == "" {
		t.Errorf("%+v", h)
	}
	if (Host{Cgroups: "/none"}).HasSwapLimit() || !(Host{Unified: true}).HasSwapLimit() {
		t.Error("HasSwapLimit should be true with cgroups v2 and false without cgroup files")
	}
}

// TestDescribe checks that the node description has the host's resources and drivers.
func TestDescribe(t *testing.T) {
	h := Host{Hostname: "w1", Machine: "x86_64", CPUs: 2, Memory: 1 << 30}
	if got := h.Drivers(Log); !slices.Equal(got, []string{LogFluentd, LogGELF, LogJSONFile, LogLocal, LogSyslog}) {
		t.Errorf("a host without a journal has %v", got)
	}
	h.Journal = true
	d := h.Describe("1.0", map[string]string{"a": "b"})
	if d.Resources.NanoCPUs != 2e9 || d.Resources.MemoryBytes != 1<<30 || d.Platform.OS != "linux" || d.Hostname != "w1" {
		t.Errorf("%+v", d)
	}
	for _, kind := range []string{Log, Network, Volume} {
		for _, name := range Drivers(kind) {
			if !Has(kind, name) || !slices.Contains(d.Engine.Plugins, swarm.PluginDescription{Type: kind, Name: name}) {
				t.Errorf("the description lacks %s %s", kind, name)
			}
		}
	}
	if Has(Log, "none") || Has("", "") {
		t.Error("Has reports an unknown driver")
	}
}

func TestParseGeneric(t *testing.T) {
	for _, c := range []struct {
		lines []string
		want  string
	}{
		{nil, ""},
		{[]string{"gpu=2", "ssd=1,fpga=a"}, "fpga:a gpu:2 ssd:1"},
		{[]string{"gpu=UUID2", "gpu=UUID1", "gpu=UUID1"}, "gpu:UUID1 gpu:UUID2"},
		{[]string{"gpu"}, "incorrect term gpu"},
		{[]string{"gpu=a=b"}, "incorrect term"},
		{[]string{"=1"}, "incorrect term"},
		{[]string{"gpu=-1"}, "negative resource gpu"},
		{[]string{"gpu=1,gpu=x"}, "mixed discrete and named"},
		{[]string{"a=1\nb=2"}, "not a comma-separated list"},
	} {
		all, err := ParseGeneric(c.lines)
		var got []string
		for _, r := range all {
			if d := r.DiscreteResourceSpec; d != nil {
				got = append(got, fmt.Sprintf("%s:%d", d.Kind, d.Value))
			} else {
				got = append(got, r.NamedResourceSpec.Kind+":"+r.NamedResourceSpec.Value)
			}
		}
		if err != nil {
			got = []string{err.Error()}
		}
		if text := strings.Join(got, " "); text != c.want && (err == nil || !strings.Contains(text, c.want)) {
			t.Errorf("%q: %s, want %s", c.lines, text, c.want)
		}
	}
}

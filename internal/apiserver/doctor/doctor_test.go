package doctor

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

type member struct{ info swarm.Info }

func (m member) Info(context.Context) swarm.Info { return m.info }
func (member) Certificate() time.Time            { return time.Now().Add(-time.Hour) }
func (member) Control() (*control.API, error)    { return nil, errors.New("no manager") }
func in(fs []Finding, about string) (out []Finding) {
	for _, f := range fs {
		if f.About == about {
			out = append(out, f)
		}
	}
	return out
}

// TestExamine checks that each problem is reported by the right check, with a solution.
func TestExamine(t *testing.T) {
	modules := t.TempDir()
	if err := os.Mkdir(filepath.Join(modules, "6.1"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(modules, "6.1", "modules.dep"), []byte("kernel/fs/overlayfs/overlay.ko.xz:\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	board := health.New(slog.New(slog.DiscardHandler))
	board.Set(health.FirewallDrops, "rule 7", "skep0")
	board.Set(health.DiskFull, "/data", "1 MB")
	board.Set(health.Schedule, "backup", "its scheduled run has failed")
	d := &Doctor{
		Host: &hostinfo.Host{Kernel: "6.1", Cgroups: t.TempDir()}, Health: board, MTU: 1 << 20, Modules: modules,
		Member: member{swarm.Info{LocalNodeState: swarm.LocalNodeStateActive, NodeID: "me", NodeAddr: "127.0.0.1", RemoteManagers: []swarm.Peer{{NodeID: "m", Addr: "127.0.0.1:1"}}}},
	}
	var known []skepapi.ProblemStatus
	for _, c := range board.List() {
		known = append(known, skepapi.ProblemStatus{Condition: string(c.Kind), Warning: c.Text()})
	}
	found := d.Examine(t.Context(), known)
	for about, c := range map[string]struct {
		level Level
		says  string
	}{
		"kernel":      {Error, "no controller memory"},
		"disk":        {Error, "/data"},
		"ports":       {Error, "cannot be reached at 127.0.0.1:1"},
		"mtu":         {Error, "carries"},
		"firewall":    {Warning, "rule 7"},
		"services":    {Warning, "service backup"},
		"certificate": {Error, "it ended on"},
		"managers":    {OK, ""},
	} {
		if !slices.ContainsFunc(in(found, about), func(f Finding) bool { return f.Level == c.level && strings.Contains(f.Text, c.says) }) {
			t.Errorf("%s: no %s with %q in %+v", about, c.level, c.says, in(found, about))
		}
	}
	if !slices.ContainsFunc(in(found, "kernel"), func(f Finding) bool { return strings.Contains(f.Text, "read-only bind") }) {
		t.Errorf("no finding about read-only binds on an old kernel: %+v", in(found, "kernel"))
	}
	for _, f := range in(found, "kernel") {
		if strings.Contains(f.Text, "module overlay,") {
			t.Errorf("the overlay module is reported although the kernel has it: %+v", f)
		}
	}
}

func TestKernelWithoutEgressHook(t *testing.T) {
	for _, hook := range []bool{true, false} {
		d := &Doctor{EgressHook: func() bool { return hook }}
		if needed := slices.ContainsFunc(d.needed(), func(n need) bool { return n.module == "cls_bpf" }); needed == hook {
			t.Errorf("egress hook: %t; cls_bpf is needed: %t", hook, needed)
		}
	}
}

func TestQuorum(t *testing.T) {
	for _, c := range []struct {
		all, up int
		level   Level
	}{{1, 1, Warning}, {2, 2, Warning}, {3, 3, OK}, {3, 2, Warning}, {3, 1, Error}, {4, 4, Warning}, {5, 5, OK}, {5, 2, Error}} {
		got := OK
		if f := judge(c.all, c.up, ""); len(f) > 0 {
			got = f[0].Level
		}
		if got != c.level {
			t.Errorf("%d of %d managers: %s, want %s", c.up, c.all, got, c.level)
		}
	}
}

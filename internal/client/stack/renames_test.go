package stack

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestARenameDoesNotLeaveDataBehindOrDoubleItsWriter(t *testing.T) {
	spec := func(name, image, volume string) swarm.ServiceSpec {
		return swarm.ServiceSpec{
			Annotations: swarm.Annotations{Name: name}, Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{}},
			TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{
				Image: image, Mounts: []mount.Mount{{Type: mount.TypeVolume, Source: volume, Target: "/data"}},
			}},
		}
	}
	inUse := skepapi.NodeVolume{Name: "shop_data", Kept: true, OnDrain: skepapi.DrainMoves, Labels: map[string]string{compose.LabelStack: "shop"}}
	unused := inUse
	unused.OnDrain = ""
	running := []swarm.Service{{Spec: spec("shop_db", "postgres:15", "shop_data")}}
	for name, c := range map[string]struct {
		stack   string
		want    swarm.ServiceSpec
		have    []swarm.Service
		volume  skepapi.NodeVolume
		prune   bool
		message string // part of the error or the warning; empty for neither
	}{
		"service":                 {"shop", spec("shop_pg", "postgres:16", "shop_data"), running, inUse, false, "deploy with --prune"},
		"service with --prune":    {"shop", spec("shop_pg", "postgres:16", "shop_data"), running, inUse, true, "neither serves for a while"},
		"another program":         {"shop", spec("shop_cron", "busybox", "shop_data"), running, inUse, false, ""},
		"volume":                  {"shop", spec("shop_db", "postgres:15", "shop_pg"), running, inUse, false, "rename shop_data shop_pg"},
		"stack":                   {"store", spec("store_db", "postgres:15", "store_data"), nil, unused, false, "rename shop_data store_data"},
		"a copy beside the stack": {"staging", spec("staging_db", "postgres:15", "staging_data"), nil, inUse, false, ""},
	} {
		have := &revision.State{Services: c.have, Volumes: []skepapi.NodeVolume{c.volume}}
		p := planFor(&compose.Stack{Name: c.stack, Services: []compose.Service{{Spec: c.want}}}, have, c.prune)
		d := deploymentOf(p)

		got := revision.RiskLines(p.Risks())
		if err := checkRenames(d, have); err != nil {
			got = err.Error()
		}
		for _, s := range d.Steps {
			got += s.Warning
		}
		if !strings.Contains(got, c.message) || (got == "") != (c.message == "") {
			t.Errorf("%s: %q, want %q", name, got, c.message)
		}
	}
}

package stacks

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestDoorsAreRefusedBesideAnOlderNode(t *testing.T) {
	st := store.New()
	old := &cluster.Node{ID: "a", Description: &swarm.NodeDescription{Hostname: "old"}, SupportedFormat: store.FormatSeventh}
	if err := st.Apply(1, store.Entry{Changes: []store.Change{store.Nodes.Create(old)}}); err != nil {
		t.Fatal(err)
	}
	var r skepapi.SealRequest
	if err := checkDoorVersions(st.View(), r); err != nil {
		t.Errorf("without a door: %v", err)
	}
	r.Add.Doors = []cluster.Door{{Address: "10.0.5.7", Port: 5432}}
	if err := checkDoorVersions(st.View(), r); err == nil || !strings.Contains(err.Error(), "upgrade or remove old") {
		t.Errorf("with a door: %v", err)
	}
}

package agent

import (
	"context"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// writerHost has one container, which writes to the volume of its replica.
type writerHost struct {
	Runtime
	LocalVolumes
	state container.ContainerState
}

func (h writerHost) Inspect(context.Context, string) (Container, error) {
	return Container{State: h.state, Mounts: []container.MountPoint{{Name: "data", Destination: "/data", RW: true}}}, nil
}

func (writerHost) Attach(context.Context, cluster.ReplicaMount, string, string, map[string]string) (string, error) {
	return "data", nil
}

func TestAVolumeThatManagersDoNotKnowYetGetsNoSecondWriter(t *testing.T) {
	for _, c := range []struct {
		state container.ContainerState
		share string
		waits bool
	}{{container.StateRunning, "false", true}, {container.StateRunning, "true", false}, {container.StateExited, "false", false}} {
		host := writerHost{state: c.state}
		r := stepRun{a: &Agent{cfg: Config{Runtime: host, LocalVolumes: host}}, task: &nodeapi.WantedTask{
			Slot: 1, Desired: cluster.StateRunning, StartsFirst: true, ServiceLabels: map[string]string{labels.ShareData: c.share},
			Spec: &swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{}},
			Data: nodeapi.WantedData{Anonymous: true, Directories: true, Predecessor: "old"},
		}}
		var req engine.CreateRequest
		req.Request.HostConfig = &container.HostConfig{}
		err := r.prepareData(t.Context(), &req, Image{Volumes: map[string]struct{}{"/data": {}}})
		if errdefs.IsUnavailable(err) != c.waits {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

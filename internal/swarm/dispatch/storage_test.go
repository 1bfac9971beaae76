package dispatch

import (
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestOnlyNodesWithAGatewayReachItsStorage(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, w1, w2 := oneLeader(w)
		check := func(who string, n *fakeNode, denied bool) {
			t.Helper()
			for _, op := range []nodeapi.StorageOp{
				nodeapi.StorageGet, nodeapi.StorageList, nodeapi.StoragePut, nodeapi.StorageDelete,
				nodeapi.StorageLock, nodeapi.StorageUnlock,
			} {
				// The world's Control answers with no files, so a call that reaches it ends with another error.
				_, err := n.client.Storage(t.Context(), nodeapi.StorageRequest{Op: op, Key: "a"})
				if errdefs.IsPermissionDenied(err) != denied {
					t.Errorf("%s by %s: %v", op, who, err)
				}
			}
		}
		check("a node of a swarm without a gateway", w1, true)

		spec := &swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: cluster.GatewayImage}}}
		spec.Name, spec.Labels = cluster.GatewayService, map[string]string{labels.Gateway: "true"}
		w.write(store.Services.Create(&cluster.Service{ID: "gateway", Spec: spec}))
		w.task("t1", "gateway", "w1", "", 1)
		w.service("web", "")
		w.task("t2", "web", "w2", "", 2)
		check("a node with a gateway", w1, false)
		check("a node with another task", w2, true)

		w1.observe("t1", cluster.Status{State: cluster.StateShutdown})
		settle(time.Second)
		check("a node whose gateway has ended", w1, true)
	})
}

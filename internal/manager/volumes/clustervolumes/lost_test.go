package clustervolumes

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestVolumeStaysOnALostHostUntilItsTaskIsOrphaned: the host may still write. Package gc orphans the task after a
// day, or when its node is removed.
func TestVolumeStaysOnALostHostUntilItsTaskIsOrphaned(t *testing.T) {
	play(t, func(g *stage) {
		g.volume("v", "shelf", volume.ScopeSingleNode)
		g.task("t1", "a", "v")
		g.heard("create v", "publish v at-a")
		n, old := *g.s.View().Node("a"), *g.s.View().Task("t1")
		n.Status, old.Desired = cluster.NodeStatus{State: swarm.NodeStateDown, Since: time.Now()}, cluster.StateShutdown
		g.do(store.Nodes.Update(&n), store.UpdateTask(&old))
		g.task("t2", "b", "v")
		time.Sleep(23 * time.Hour)
		synctest.Wait()
		g.heard()
		g.do(store.SetStatus("t1", cluster.Status{State: cluster.StateOrphaned}))
		g.heard("unpublish v at-a", "publish v at-b")
	})
}

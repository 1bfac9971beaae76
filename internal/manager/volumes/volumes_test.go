package volumes

import (
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
)

func TestTheVolumeOfARemovedNodeCanBeForgotten(t *testing.T) {
	l := newLeader(t)
	l.AddDatabase("shop_db", "a")
	old := volumetest.Volume("shop_old", "a", "a")
	old.Copies[0].Hostname = "host"
	l.Write(store.PutVolume(old), store.Nodes.Delete(l.View().Node("a")))
	remove := func(volume, node, stack string) error {
		return l.api.RemoveVolume(t.Context(), volume, node, &cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{stack}})
	}
	before := l.View().Index()
	if err := remove("shop_dbdata", "a", "shop"); !errdefs.IsConflict(err) {
		t.Errorf("the volume of a service: %v", err)
	}
	if err := remove("shop_old", "b", "shop"); !errdefs.IsNotFound(err) {
		t.Errorf("on another node: %v", err)
	}
	if err := remove("shop_old", "host", "bank"); !errdefs.IsNotFound(err) {
		t.Errorf("as the client of another stack: %v", err)
	}
	if l.View().Index() != before {
		t.Error("a refused request has written")
	}
	if err := remove("shop_old", "host", "shop"); err != nil {
		t.Fatal(err)
	}
	if o := l.View().LocalVolume("shop_old"); o.Home != "" || len(o.Copies) > 0 {
		t.Errorf("the swarm still has %+v", o)
	}
}

package agent

import (
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestAStackAdoptsNoVolumeThroughItsGroup(t *testing.T) {
	shop := cluster.Author{Name: "shop", ClientRights: cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}}}
	v := &nodeapi.WantedVolume{Name: "shop_v", Labels: map[string]string{cluster.LabelStack: "shop", labels.Author: shop.Label()}}
	later := confine.Origin{Task: true, Labels: map[string]string{cluster.LabelStack: "shop_eu"}}
	for source, refused := range map[string]bool{"group:shop_eu_g": true, "group:shop_g": false, "shop_v": false} {
		if err := checkClusterVolume(v, source, later); errdefs.IsPermissionDenied(err) != refused {
			t.Errorf("%s: %v", source, err)
		}
	}
}

package agent_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

var (
	shopSeal    = nodeapi.Item{Kind: nodeapi.ItemSeal, ID: "shop", Seal: &cluster.Seal{}}
	networkNone = nodeapi.Item{Kind: nodeapi.ItemNetwork, ID: "none", Network: &nodeapi.WantedNetwork{ID: "none", Name: "none", Driver: "null"}}
)

func inSealedShop(w *nodeapi.WantedTask) {
	w.Seal, w.Networks = "shop", []cluster.Attachment{{NetworkID: "none"}}
}

func TestASealedTaskNeverStartsWithoutItsSeal(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, networkNone, task("early", cluster.StateReady), task("waits", cluster.StateRunning, inSealedShop))
		n.is("waits", cluster.StatePreparing, false, "the seal of the stack shop is not known to this node yet")
		n.assign(false, shopSeal, task("early", cluster.StateRunning, inSealedShop))
		n.after(time.Minute)
		n.is("waits", cluster.StateRunning, true, "")
		n.is("early", cluster.StateFailed, false, "its container was created before the stack shop was sealed")
	})
}

func TestATemplateLeadsToNoVolumeAcrossASeal(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		mounts := func(name string) func(*nodeapi.WantedTask) {
			return func(w *nodeapi.WantedTask) {
				w.ServiceName, w.Spec.ContainerSpec.Mounts = name, []mount.Mount{{Type: mount.TypeVolume, Source: "{{.Service.Name}}_data", Target: "/data"}}
			}
		}
		n.assign(true, networkNone, shopSeal, task("in", cluster.StateRunning, inSealedShop, mounts("blog")), task("out", cluster.StateRunning, mounts("shop")))
		n.is("in", cluster.StateRejected, false, "a task of the sealed stack shop cannot have the volume blog_data")
		n.is("out", cluster.StateRejected, false, "only a task of its sealed stack may have the volume shop_data")
	})
}

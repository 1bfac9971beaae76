package advice

import (
	"fmt"

	"github.com/skep-dev/skep/internal/cluster"
)

// RebootRefusal returns why the swarm cannot reboot a node, or "".
func RebootRefusal(n *cluster.Node, c *cluster.Cluster) string {
	switch {
	case n.Boot.ID == "":
		return fmt.Sprintf("node %s cannot reboot its host: that needs systemd", n.Hostname())
	case n.Manager != nil && c.UnlockKey != nil:
		return fmt.Sprintf("manager %s would stay locked, because the swarm has autolock: reboot it yourself, and run "+
			"'skep swarm unlock' there", n.Hostname())
	}
	return ""
}

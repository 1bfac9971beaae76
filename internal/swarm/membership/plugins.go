package membership

import "github.com/skep-dev/skep/internal/manager/plugincalls"

// Plugins returns the calls about the swarm's plugins. Its errors are those of Control.
func (n *Node) Plugins() (*plugincalls.API, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.plugins, nil
}

// Redescribe sends a changed description of this node to the leader before the next heartbeat. It does not block.
func (n *Node) Redescribe() {
	if m := n.cur.Load(); m != nil {
		m.client.Redescribe()
	}
}

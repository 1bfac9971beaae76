package membership

import "github.com/skep-dev/skep/internal/manager/plugins"

// Plugins returns the calls about the plugins of a node's swarm. Its errors are those of Control.
func Plugins(n *Node) (*plugins.API, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.plugins, nil
}

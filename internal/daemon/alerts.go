package daemon

import (
	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// swarmAlerts returns a function that returns the calls about alerts, if node is a manager.
func swarmAlerts(node *membership.Node) func() (httpapi.Alerts, error) {
	return func() (httpapi.Alerts, error) {
		if _, err := awaitManager(node); err != nil {
			return nil, err
		}
		return node.Alerts()
	}
}

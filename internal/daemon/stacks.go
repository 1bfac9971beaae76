package daemon

import (
	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// swarmStacks returns a function that returns the calls about stacks, if node is a manager.
func swarmStacks(node *membership.Node) func() (httpapi.Stacks, error) {
	return func() (httpapi.Stacks, error) {
		if _, err := awaitManager(node); err != nil {
			return nil, err
		}
		return node.Stacks()
	}
}

package daemon

import (
	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/sealed"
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

// swarmGitDeploys does the same for stacks that follow git.
func swarmGitDeploys(node *membership.Node) func() (httpapi.GitDeploys, error) {
	return func() (httpapi.GitDeploys, error) {
		if _, err := awaitManager(node); err != nil {
			return nil, err
		}
		return membership.GitDeploys(node)
	}
}

// swarmSeals returns a function that returns the seals that node knows. A worker, and a manager that is starting, have
// those that the node was last sent.
func swarmSeals(node *membership.Node, sent *sealed.Stacks) func() cluster.Seals {
	return func() cluster.Seals {
		if stacks, err := node.Stacks(); err == nil {
			return stacks.LocalSeals()
		}
		return sent.Seals()
	}
}

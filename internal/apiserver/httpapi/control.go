package httpapi

import "github.com/skep-dev/skep/internal/manager/control"

// Control reads and changes the swarm as a manager, by kind of object. Its errors have errdefs kinds and Docker's texts.
type Control struct {
	Swarm     Cluster
	Proposals Proposals
	Nodes     Nodes
	Services  Services
	Jobs      Jobs
	Tasks     Tasks
	Secrets   Secrets
	Configs   Configs
	Volumes   ClusterVolumes
	Stacks    func() []string // see store.View.Stacks
}

// ControlOf returns the Control of a manager.
func ControlOf(a *control.API) Control {
	return Control{
		Swarm: a.Swarm, Proposals: a.Proposals, Nodes: a.Nodes, Services: a.Services, Jobs: a.Jobs, Tasks: a.Tasks,
		Secrets: a.Secrets, Configs: a.Configs, Volumes: a.Volumes, Stacks: func() []string { return a.Store.View().Stacks() },
	}
}

// controlPart returns a function that selects one kind of object from s.Control. It returns an error while this node is not
// a manager.
func controlPart[T any](s *Server, field func(Control) T) func() (T, error) {
	return func() (T, error) {
		c, err := s.Control()
		return field(c), err
	}
}

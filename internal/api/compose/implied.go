package compose

import "github.com/moby/moby/api/types/swarm"

// Recipe is the Dockerfile that skep has generated for a project. A revision stores it, and later deploys use it as long
// as its inputs are the same, so that a newer skep cannot break a project that has not changed.
type Recipe struct {
	Dockerfile string
	// Evidence has a line for each choice, with the file that it follows from.
	Evidence []string
	// Release is the command of the framework's migration, or "".
	Release string `json:",omitempty"`
	// BuildPrefixes become Stack.FixedPrefixes.
	BuildPrefixes []string `json:",omitempty"`

	// Inputs has a checksum for each question that was asked of the project's folder, and Options one of all else.
	Inputs  map[string]string
	Options string
}

// Running is what a stack runs when its files are read. It is zero for a new stack.
type Running struct {
	// Stack is that of the live revision, or nil. It has no Recipe if the caller must not trust its author.
	Stack    *Stack
	Services []swarm.Service
}

// Service returns the service of the live revision that has a name in the files, or nil.
func (r Running) Service(name string) *Service {
	if r.Stack == nil {
		return nil
	}

	for i, s := range r.Stack.Services {
		if s.Name == name {
			return &r.Stack.Services[i]
		}
	}

	return nil
}

// Package cluster defines the replicated objects of a swarm, such as Node, Service, Task and Network, and their rules. It
// contains no storage, network access or clock. All packages may import it, and it imports only basic ones.
//
// Specs are types of the Engine API. They are never changed in place; a change creates a new value.
package cluster

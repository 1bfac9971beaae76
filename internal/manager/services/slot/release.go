package slot

import "github.com/moby/moby/api/types/swarm"

// SameRelease reports whether the tasks of two specs differ at most by a restart and by their nodes.
func SameRelease(a, b *swarm.ServiceSpec) bool {
	restarted := *b
	restarted.TaskTemplate.ForceUpdate = a.TaskTemplate.ForceUpdate
	return compareSpecs(a, &restarted) != specDifferent
}

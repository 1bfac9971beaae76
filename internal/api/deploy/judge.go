package deploy

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/readiness"
)

// Progress returns why a service lacks tasks that it should have. If nothing is known to be wrong,
// reason is empty and state is the state of a task that does not run yet, such as "preparing". tasks are
// those of the service's present spec, also the ones that have ended.
func Progress(s swarm.Service, tasks []swarm.Task) (reason, state string) {
	st := readiness.Of(s, tasks)
	if st.Serves() {
		return "", ""
	}
	return st.Why, st.Now
}

// Compare returns the fields that differ between two specs of a service, with the names that a
// Compose file has for them. networks are the names of networks by ID. Values that look like
// passwords are hidden.
func Compare(from, to swarm.ServiceSpec, networks map[string]string) []Change {
	return Changes(Fields(from, networks), Fields(to, networks))
}

// Settings returns the fields of a service's spec that are set, with the names of Compare. It hides nothing.
func Settings(spec swarm.ServiceSpec, networks map[string]string) map[string]string {
	return Fields(spec, networks)
}

package cluster

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// ScaleStep is a change of the number of replicas with the load.
type ScaleStep struct {
	At       time.Time
	From, To uint64
	Reason   string
}

// defaultIdle is the default of the label skep.scale.idle.
const defaultIdle = 5 * time.Minute

// IdleTime returns the time without requests after which a service has no replicas. It is zero for services that
// do not scale to zero.
func IdleTime(o *labels.Options) time.Duration {
	if o.Scale.Lowest > 0 || o.Scale.Highest == 0 { // Highest is 0 without the label skep.scale
		return 0
	}
	return cmp.Or(o.ScaleIdle, defaultIdle)
}

// ActivityInterval returns how often nodes look for connections to a service with an IdleTime.
func ActivityInterval(idle time.Duration) time.Duration {
	return min(max(idle/4, time.Second), 15*time.Second)
}

// WakesByPort reports whether a service publishes a port at which a connection can wait for its first task.
func WakesByPort(spec *swarm.ServiceSpec) bool {
	return spec.EndpointSpec != nil && slices.ContainsFunc(spec.EndpointSpec.Ports, WakingPort)
}

// WakingPort reports whether a connection to the port starts a service without replicas.
func WakingPort(p swarm.PortConfig) bool { return p.Protocol == network.TCP && !HostPort(p) }

package store

import (
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// RequireFormat returns an error unless all managers, and all other nodes that are not down, run a release that reads
// format. what is the subject of the message, such as "rotating the root CA".
func RequireFormat(v View, format uint32, what string) error {
	const finish = "finish the upgrade with 'skep swarm upgrade'"

	if v.Format() < format {
		return errs.Unavailablef("%s needs skep %s on every manager: %s", what, cluster.CurrentRelease, finish)
	}

	for _, n := range v.Nodes() {
		if !n.Down() && n.ReadsBelow(format) {
			return errs.Unavailablef("%s needs skep %s on node %s: %s", what, cluster.CurrentRelease, n.Hostname(), finish)
		}
	}

	return nil
}

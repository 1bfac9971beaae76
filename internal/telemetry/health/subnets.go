package health

import "log/slog"

// These are about a network of the swarm in whose subnet a host has addresses, routes or name servers. The detail is
// the text of a cluster.Overlap, followed by its OverlapRemedy.
var (
	// SubnetOverlap is for this host.
	SubnetOverlap = Kind{"subnet-overlap", slog.LevelWarn, "%[1]s: %[2]s"}
	// NodeOverlap is for other nodes. Managers report it.
	NodeOverlap = Kind{"node-subnet-overlap", slog.LevelWarn, "%[1]s: %[2]s"}
)

// OverlapRemedy says how to end an overlap of a network.
func OverlapRemedy(network string, ingress bool) string {
	if ingress {
		return "run 'skep network renumber " + network + "' on a manager"
	}
	return "if its containers need those machines, move their services to a new network, as by renaming it in the stack's file"
}

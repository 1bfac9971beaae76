package health

import "log/slog"

// These are about a network of the swarm in whose subnet a host has addresses or routes. The detail is the text of
// a cluster.Overlap.
var (
	// SubnetOverlap is for this host.
	SubnetOverlap = Kind{"subnet-overlap", slog.LevelWarn, "%[1]s: %[2]s; " + SubnetOverlapRemedy}
	// NodeOverlap is for other nodes. Managers report it.
	NodeOverlap = Kind{"node-subnet-overlap", slog.LevelWarn, "%[1]s: %[2]s; " + SubnetOverlapRemedy}
)

// SubnetOverlapRemedy says how to end an overlap.
const SubnetOverlapRemedy = "remove the network and create it again with another --subnet, or create the swarm with a --default-addr-pool that no host uses"

package health

import "log/slog"

// HostDead is about the id of a node that stopped answering while no leader did. The detail is its address.
var HostDead = Kind{"host-dead", slog.LevelWarn, "node %[1]s at %[2]s does not answer, and no leader has replaced its tasks: " +
	"this node sends them no connections"}

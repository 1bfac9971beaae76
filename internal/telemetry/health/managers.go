package health

import "log/slog"

// chooseSwarm is the remedy for two swarms with one identity.
const chooseSwarm = "Services may run twice. Choose the swarm to keep; on the managers of the other one save its state with " +
	"'skep swarm backup', then run 'skep swarm leave --force', and join its nodes again"

// NoLeaderRemedy is the advice for a manager without a leader. It does not offer to force a new cluster: no manager can
// tell lost peers from a broken network, and in the second case that makes two swarms.
const NoLeaderRemedy = "run 'skep doctor' on each manager: start those that are down, and repair the network between the others. " +
	"Only if half of them or more are permanently lost, see 'Recover from a lost majority' in docs/maintenance.md"

// The kinds of conditions about the managers of a swarm.
var (
	// NoLeader is about this node. The detail is the error of an attempt to reach the leader.
	NoLeader = Kind{"no-leader", slog.LevelError,
		"%[1]s reaches no leader of the swarm, so its tasks keep running but nothing is changed or replaced; " +
			"more than half of the managers must be up and reachable: %[2]s"}
	// Removed is about this node, if it is a manager that was removed while it was down.
	Removed = Kind{"removed", slog.LevelError,
		"%[1]s was removed from the swarm; run 'skep swarm leave --force' here and join again if you need it, but do not use --force-new-cluster"}
	// ManagerUnreachable is about the host name of a manager. The detail is the reason.
	ManagerUnreachable = Kind{"manager-unreachable", slog.LevelWarn,
		"manager %[1]s is unreachable (%[2]s); start it, or demote it if it is permanently lost"}
	// FormerManager is about the address of a manager from before a restore or a forced new cluster. The detail is
	// its node id.
	FormerManager = Kind{"former-manager", slog.LevelError,
		"there is a second swarm with this one's id: node %[2]s at %[1]s still manages the swarm from before the restore or " +
			"--force-new-cluster on this host. " + chooseSwarm}
	// SwarmReplaced is about the address of the manager that replaced this swarm. The detail is its node id.
	SwarmReplaced = Kind{"swarm-replaced", slog.LevelError,
		"there is a second swarm with this one's id: node %[2]s at %[1]s has replaced this swarm by a restore or " +
			"--force-new-cluster. " + chooseSwarm}
	// KeptLog is about a directory with the files of a replaced manager. The detail is the directory they were in.
	KeptLog = Kind{"kept-log", slog.LevelWarn,
		"%[1]s has the state and the secrets from before the swarm was restored or recreated with --force-new-cluster, when this node was a manager; " +
			"move it to a safe place to end this warning, or, to return to that state, stop the daemon and move it to %[2]s"}
)

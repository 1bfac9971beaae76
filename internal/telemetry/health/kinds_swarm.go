package health

import "time"

// The kinds about nodes, managers and the whole swarm. Each comment gives About; then Detail.
const (
	NodeDown           Kind = "node"                // a node's id; the reason
	NoLeader           Kind = "no-leader"           // this node; the error of reaching the leader
	ManagerUnreachable Kind = "manager-unreachable" // a manager's host name; the reason
	HostDead           Kind = "host-dead"           // a node's id; its address
	Removed            Kind = "removed"             // this node
	SameIdentity       Kind = "same-identity"       // the node; what to do
	UpgradeUnfinished  Kind = "upgrade-unfinished"  // what is too old; the consequence
	FormerManager      Kind = "former-manager"      // a former manager's address; its node id
	SwarmReplaced      Kind = "swarm-replaced"      // the new manager's address; its node id
	KeptLog            Kind = "kept-log"            // a directory with a replaced manager's files; their origin
	Reboot             Kind = "reboot"              // a node's id; its phase
	RebootQueued       Kind = "reboot-queued"       // a node's id; what it waits for
	RebootFailed       Kind = "reboot-failed"       // a node's id; the reason
	RebootNeeded       Kind = "reboot-needed"       // a node's id; why it has had none
	RebootOverdue      Kind = "reboot-overdue"      // as for RebootNeeded
	SwarmBackup        Kind = "swarm-backup"        // a backup target; what fails
	TargetOwner        Kind = "target-owner"        // a backup target; its owner
	Drill              Kind = "drill"               // the swarm; the command that ends the drill
	Recovery           Kind = "recovery"            // the swarm; the state of its restore
	Receiver           Kind = "alert-receiver"      // a receiver of alerts; not its error, which is for admins
	AccessExpires      Kind = "access-expires"      // an access; when it ends
	SwarmPlugin        Kind = "swarm-plugin"        // a managed plugin; the nodes
	ImageCopy          Kind = "image-copy"          // an image that no registry has; why it has no copy
	Unknown            Kind = "unknown"             // Gap.Subject; Gap.Reason
	Unchecked          Kind = "unchecked"           // the same, of a gap that is overdue
)

var swarmRules = []Rule{
	{
		Kind: NodeDown, Scope: Node, Check: "nodes", Severe: true, MinDelay: 45 * time.Second, Public: true,
		Causes: []Kind{DiskReadOnly, LogRefused}, // such a manager stops answering the others
		Title:  "Node NAME is down",
		When: "After a clean shutdown, skep waits five times as long. " +
			"Nodes that have left, drained workers and nodes that the swarm reboots may be down. " +
			"If the node runs and only lacks a connection to the leader, the message says so.",
		Remedy: "Start the host or its daemon. If it is gone for good, run 'skep node rm NAME'.",
		text:   "node %[1]s is down: %[2]s",
	},
	{
		Kind: NoLeader, Scope: Local, Severe: true, Public: true,
		Title:  "Manager NAME finds no leader of the swarm",
		When:   "Each manager sends it, unless another one has a leader. With one or two managers, skep waits five times as long.",
		Remedy: "To find the cause, " + NoLeaderRemedy + ".",
		text: "%[1]s reaches no leader of the swarm, so its tasks keep running but nothing is changed or replaced; more than " +
			"half of the managers must be up and reachable: %[2]s",
	},
	{
		Kind: ManagerUnreachable, Scope: Local, Public: true,
		Title:  "Manager NAME does not reach another manager",
		Silent: "`node` or `no-leader` is sent.",
		text:   "manager %[1]s is unreachable (%[2]s); start it, or demote it if it is permanently lost",
	},
	{
		Kind: HostDead, Scope: Local, Check: "network", Public: true,
		Title:  "A node does not answer, and no leader replaces its tasks",
		Silent: "`no-leader` is sent.",
		text:   "node %[1]s at %[2]s does not answer, and no leader has replaced its tasks: this node sends them no connections",
	},
	{
		Kind: Removed, Scope: Local, Check: "managers", Severe: true, Public: true,
		Title:  "Node NAME was removed from the swarm",
		Silent: "The swarm no longer has this node.",
		text: "%[1]s was removed from the swarm; run 'skep swarm leave --force' here and join again if you need it, but do not " +
			"use --force-new-cluster",
	},
	{
		Kind: SameIdentity, Scope: Host, Check: "managers", Severe: true,
		Title:  "Node NAME runs on two hosts",
		Remedy: "On the copy, run 'skep swarm leave --force' and join it as a new node.",
		text:   "%[1]s runs on two hosts: %[2]s",
	},
	{
		Kind: UpgradeUnfinished, Scope: Host, Check: "managers", Severe: true,
		Title:  "Node NAME takes no work until the upgrade is finished",
		Remedy: "Finish the upgrade with 'skep swarm upgrade'.",
		text:   "%[2]s: finish the upgrade with 'skep swarm upgrade'",
	},
	{
		Kind: FormerManager, Scope: Host, Check: "managers", Severe: true,
		Title:  "Manager NAME finds a second swarm with the same id",
		Remedy: "See 'If former managers return' in docs/operate/disaster-recovery.md.",
		text: "there is a second swarm with this one's id: node %[2]s at %[1]s still manages the swarm from before the restore " +
			"or --force-new-cluster on this host. " + chooseSwarm,
	},
	{
		Kind: SwarmReplaced, Scope: Host, Check: "managers", Severe: true,
		Title:  "The swarm of manager NAME was replaced, and still runs",
		Remedy: "See 'If former managers return' in docs/operate/disaster-recovery.md.",
		text: "there is a second swarm with this one's id: node %[2]s at %[1]s has replaced this swarm by a restore or " +
			"--force-new-cluster. " + chooseSwarm,
	},
	{
		Kind: KeptLog, Scope: Host,
		Title:  "Node NAME keeps the state of a replaced swarm",
		Silent: "It is a spare copy, and interrupts nothing.",
		text: "%[1]s has the state and the secrets from before the swarm was restored or recreated with --force-new-cluster, " +
			"when this node was a manager; move it to a safe place to end this warning, or, to return to that state, stop the" +
			" daemon and move it to %[2]s",
	},
	{
		Kind: Reboot, Scope: Node,
		Title:  "Node NAME is being rebooted",
		Silent: "It is planned.",
		text:   "the reboot of node %[1]s: %[2]s",
	},
	{
		Kind: RebootQueued, Scope: Node,
		Title:  "The reboot of node NAME waits",
		Silent: "`reboot-failed` or `reboot-overdue` is sent if that lasts.",
		text:   "the reboot of node %[1]s waits for %[2]s",
	},
	{
		Kind: RebootFailed, Scope: Node, Check: "nodes", Delay: Prompt,
		Title:  "The reboot of node NAME failed, and no other node is rebooted",
		When:   "It also lasts if the node returns late, since its new kernel may be the cause.",
		Remedy: "Look at the console of NAME and at 'skep node ps NAME'. When it works again, run 'skep node reboot --cancel' to allow reboots.",
		text:   "the reboot of node %[1]s failed: %[2]s",
	},
	{
		Kind: RebootNeeded, Scope: Node, Check: "nodes",
		Title:  "Node NAME needs a reboot",
		When:   "It has the file `/run/reboot-required`, or a kernel that was installed after its boot.",
		Silent: "`reboot-overdue` is sent after a week.",
		text:   "node %[1]s needs a reboot to apply updates (%[2]s); see 'skep node reboot'",
	},
	{
		Kind: RebootOverdue, Scope: Node, Check: "nodes",
		Title:  "Node NAME has needed a reboot for a week",
		Remedy: "Run 'skep node reboot NAME', or see --reboot-window of 'skep swarm update'.",
		text:   "node %[1]s has needed a reboot for a week; %[2]s",
	},
	{
		Kind: SwarmBackup, Scope: Swarm, Check: "swarm", Delay: Prompt, Private: true,
		Title:  "The swarm is not backed up to target NAME",
		Remedy: "See 'skep backup ls --all'. 'skep backup run' tries again.",
		text:   "the swarm's state in the backup target %[1]s: %[2]s; see 'skep backup ls --all'",
	},
	{
		Kind: TargetOwner, Scope: Swarm, Check: "swarm", Delay: Prompt, Private: true,
		Title: "Backups to target NAME have stopped: another swarm owns it",
		Remedy: "To write to it from this swarm, run 'skep backup target update --take-over NAME'. To only read it, use --read-only " +
			"instead.",
		text: "the swarm's state in the backup target %[1]s is not backed up, nor is any service there: the target belongs to " +
			"%[2]s; to write to it from this swarm, run 'skep backup target update --take-over %[1]s', or to only read it, use " +
			"--read-only",
	},
	{
		Kind: Drill, Scope: Swarm, Check: "swarm", Public: true,
		Title:  "The swarm is a drill",
		Silent: "A drill sends nothing.",
		text: "%[1]s is a drill: its services reach nothing outside it, and it makes no backups, runs no schedules, follows no images, sends no alerts and orders no " +
			"certificates; to make it the real swarm, run '%[2]s'",
	},
	{
		Kind: Recovery, Scope: Swarm, Check: "swarm",
		Title:  "The swarm is being restored",
		Silent: "Nothing is sent until the restore is complete.",
		text:   "%[1]s is being restored: %[2]s; run 'skep swarm restore --resume' to continue",
	},
	{
		Kind: Receiver, Scope: Swarm, Check: "swarm", Alert: "receiver", Delay: Patient, Private: true,
		Title:  "Alerts do not reach receiver NAME",
		Remedy: "See 'skep alert receiver ls', and try it with 'skep alert receiver test NAME'.",
		text:   "alerts do not reach receiver %[1]s: %[2]s; see 'skep alert receiver ls'",
	},
	{
		Kind: AccessExpires, Scope: Swarm, Private: true,
		Title:  "Access NAME expires",
		When:   "It ends within 14 days, or in the last third of a shorter time. The problem lasts as long again after that.",
		Remedy: "Extend it in time with 'skep access update --expires 90d NAME', or end it with 'skep access rm NAME'.",
		text:   "access %[1]s: %[2]s",
	},
	{
		Kind: SwarmPlugin, Scope: Swarm, Check: "swarm", Alert: "plugin",
		Title:  "Plugin NAME does not work on some nodes",
		Remedy: "See 'skep plugin ls --nodes'.",
		text:   "plugin %[1]s does not work on %[2]s; see 'skep plugin ls --nodes'",
	},
	{
		Kind: ImageCopy, Scope: Swarm, Check: "swarm", Private: true,
		Title:  "Only one node has the image NAME",
		Silent: "Its services run. A full disk or a lost node is sent.",
		text:   "only one node has the image %[1]s, so it is lost with that node: %[2]s",
	},
	{
		Kind: Unknown, Scope: Swarm, Public: true,
		Title:  "The state of NAME is unknown",
		Silent: "It passes, or `node` or `unchecked` is sent. Until then, `skep status` exits with 1.",
		text:   "the state of %[1]s: %[2]s",
	},
	{
		Kind: Unchecked, Scope: Swarm, Check: "swarm", Public: true,
		Causes: []Kind{NodeDown, Gateway},
		Title:  "skep cannot check NAME",
		When:   "For two minutes, a gateway has not reported, or the checks of a site have had no result.",
		Remedy: "See 'skep gateway status'. 'skep gateway update' replaces the gateways.",
		text:   "the state of %[1]s is unknown: %[2]s",
	},
}

// chooseSwarm is the remedy for two swarms with one identity.
const chooseSwarm = "Services may run twice. Choose the swarm to keep; on the managers of the other one save its state with " +
	"'skep swarm backup', then run 'skep swarm leave --force', and join its nodes again"

// NoLeaderRemedy is the advice for a manager without a leader. It does not offer to force a new cluster: no manager can
// tell lost peers from a broken network, and in the second case that makes two swarms.
const NoLeaderRemedy = "run 'skep doctor' on each manager: start those that are down, and repair the network between the others. " +
	"Only if half of them or more are permanently lost, see 'Recover from a lost majority' in docs/operate/disaster-recovery.md"

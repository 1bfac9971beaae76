package health

// The kinds about networks. Each comment gives About; then Detail.
const (
	Path                  Kind = "path"                   // nodes and a fault between them; its description and remedy
	DataPath              Kind = "data-path"              // a part of the swarm's networks; the error
	PortTaken             Kind = "port-taken"             // a port, such as "8080/tcp"; the process that holds it
	ForwardingOff         Kind = "forwarding-off"         // a setting of the kernel; why it stays
	RulesGone             Kind = "rules-gone"             // one of skep's firewall tables; the error
	FirewallDrops         Kind = "firewall-drops"         // a rule of the host's firewall; skep's interface
	FirewallShut          Kind = "firewall-shut"          // a firewall that skep cannot configure; the error
	EncryptionUnavailable Kind = "encryption-unavailable" // the networks; the hosts
	NotIsolated           Kind = "not-isolated"           // containers; the reason
	BridgeTaken           Kind = "bridge-taken"           // Docker's name for the default bridge; the name in use
	RangeOffBridge        Kind = "range-off-bridge"       // --fixed-cidr; the subnet in use. A reload would clear a Setting
	ResolverRestart       Kind = "resolver-restart"       // DNS queries; the error
	SubnetOverlap         Kind = "subnet-overlap"         // a network; its cluster.Overlap and OverlapRemedy
	NodeOverlap           Kind = "node-subnet-overlap"    // the same, as a manager finds it for other nodes
	SealRefused           Kind = "seal-refused"           // the id of a service; the whole message
)

var networkRules = []Rule{
	{
		Kind: Path, Scope: Swarm, Check: "network", MinDelay: causeTime,
		Causes: []Kind{NodeDown, DataPath, RulesGone, EncryptionUnavailable},
		Title:  "The network between nodes fails",
		Remedy: "After the repair, check it with 'skep network doctor' on a manager.",
		text:   "the swarm's networks fail a check (%[1]s): %[2]s; see 'skep network doctor'",
	},
	{
		Kind: DataPath, Scope: Host, Check: "firewall",
		Causes: []Kind{DiskReadOnly, DiskFull},
		Title:  "Node NAME cannot set up the swarm's networks",
		Remedy: "Run 'skep doctor' on NAME.",
		text:   "%[1]s is out of sync with the swarm (retrying): %[2]s",
	},
	{
		Kind: PortTaken, Scope: Host, Check: "ports", Severe: true,
		Title:  "Another program holds a published port on node NAME",
		Remedy: "Stop that program, or publish another port.",
		text:   "published port %[1]s is in use on this node, which does not serve it: %[2]s holds it",
	},
	{
		Kind: ForwardingOff, Scope: Host, Check: "network",
		Title:  "Node NAME does not forward packets",
		Remedy: "Enable IP forwarding on NAME, also in /etc/sysctl.conf and /etc/sysctl.d.",
		text:   "%[1]s is 0, so published ports and outgoing connections of containers fail (%[2]s); run 'sysctl -w %[1]s=1'",
	},
	{
		Kind: RulesGone, Scope: Host, Check: "firewall", Severe: true,
		Title:  "The firewall rules of node NAME are missing",
		Remedy: "Run 'skep doctor' on NAME.",
		text:   "the firewall rules of %[1]s were removed and cannot be restored yet: %[2]s",
	},
	{
		Kind: FirewallDrops, Scope: Host, Check: "firewall",
		Title:  "The firewall of node NAME drops packets of containers",
		Silent: "The rules may be intended. A site or a path that fails is sent.",
		text:   "the host's firewall drops packets of containers by %[1]s; add rules there that accept traffic from and to %[2]s",
	},
	{
		Kind: FirewallShut, Scope: Host, Check: "firewall",
		Title:  "The firewall of node NAME may drop packets of containers",
		Silent: "The rules may be intended. A site or a path that fails is sent.",
		text:   "%[1]s may drop containers' packets: %[2]s",
	},
	{
		Kind: EncryptionUnavailable, Scope: Host, Check: "kernel",
		Title:  "Encrypted networks do not work on node NAME",
		Remedy: "Run 'skep doctor' on NAME.",
		text: "%[1]s do not reach %[2]s: IPsec is unavailable here or there, and the swarm has no WireGuard key from there;" +
			" read the daemon's log there, or load the modules esp4, esp6 and xfrm_user on both sides and restart skep",
	},
	{
		Kind: NotIsolated, Scope: Host,
		Title:  "Containers on node NAME are not isolated",
		Silent: "It follows from how the host was set up, and interrupts nothing.",
		text:   "%[1]s are not isolated from each other: %[2]s",
	},
	{
		Kind: BridgeTaken, Scope: Host, Check: "ports",
		Title:  "Another engine has the default bridge of node NAME",
		Silent: "It follows from how the host was set up, and interrupts nothing.",
		text:   "the default bridge is %[2]s, because another container engine uses %[1]s",
	},
	{
		Kind: RangeOffBridge, Scope: Host,
		Title:  "The address range of node NAME is in no subnet of its bridge",
		Silent: "It follows from how the host was set up, and interrupts nothing.",
		text: "--fixed-cidr %[1]s has no effect: it is in no subnet of the bridge, so containers get addresses from all of " +
			"%[2]s",
	},
	{
		Kind: ResolverRestart, Scope: Host, Check: "network",
		Title:  "A restart of the daemon of node NAME would interrupt DNS",
		Silent: "Nothing fails while the daemon runs.",
		text:   "%[1]s will fail while the daemon restarts (retrying): %[2]s",
	},
	{
		Kind: SubnetOverlap, Scope: Host, Check: "network",
		Title:  "A network of the swarm overlaps a network of node NAME",
		Silent: "It matters only if containers need those addresses. A site or a path that fails is sent.",
		text:   "%[1]s: %[2]s",
	},
	{
		Kind: NodeOverlap, Scope: Local, Check: "network",
		Title:  "A network of the swarm overlaps a network of another node",
		Silent: "It matters only if containers need those addresses. A site or a path that fails is sent.",
		text:   "%[1]s: %[2]s",
	},
	{
		Kind: SealRefused, Scope: Task, Check: "services",
		Title:  "A seal refuses connections of service NAME",
		When:   "One of its tasks has tried a private address, a node or a service that is gone within the last hour.",
		Remedy: "If the service needs the connection, an admin opens it with 'skep stack seal'. Otherwise correct its settings.",
		text:   "%[2]s",
	},
}

// OverlapRemedy says how to end an overlap of a network.
func OverlapRemedy(network string, ingress bool) string {
	if ingress {
		return "run 'skep network renumber " + network + "' on a manager"
	}
	return "if its containers need those machines, move their services to a new network, as by renaming it in the stack's file"
}

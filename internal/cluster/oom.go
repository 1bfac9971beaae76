package cluster

// Values of oom_score_adj, which order what the kernel kills when a node runs out of memory. Tasks have 0, and the
// daemon's unit sets -500, which its child processes inherit.
const (
	// OOMScoreExpendable is for work that can be repeated: builds, backups and deploys from git.
	OOMScoreExpendable = 1000
	// OOMScoreGateway is for the gateway, on which all sites of a node depend.
	OOMScoreGateway = -400
)

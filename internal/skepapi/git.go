package skepapi

import "github.com/skep-dev/skep/internal/cluster"

// FollowRequest is the body of POST /skep/stacks/{name}/follow, with which an admin sets or replaces a stack's git
// source. DELETE on that path removes it, and the previews. POST /skep/stacks/{name}/draft sets it as a draft.
type FollowRequest struct {
	cluster.FollowSpec
	// Token reads the repository by HTTPS and sets commit statuses. If it is nil, the one for the same server stays.
	Token *string `json:",omitempty"`
	// HostKey is the fingerprint of an SSH server's key, as SHA256:…. If it is empty, the one for the same server stays.
	HostKey string `json:",omitempty"`
}

// FollowAnswer is the answer to a FollowRequest.
type FollowAnswer struct {
	// If UnknownHostKey is set, nothing was changed. The user must check this fingerprint of Server, and send it as HostKey.
	UnknownHostKey, Server string `json:",omitempty"`
	GitStatus
}

// GitStatus is an item of GET /skep/follows: a stack that follows git, did so, or is a preview. The clients of a stack
// also see its previews. With the role operate, POST /skep/stacks/{name}/poll asks the repository now, and
// POST /skep/stacks/{name}/redeploy also deploys its commit if that is not new.
type GitStatus struct {
	Stack   string
	Follow  *FollowStatus         `json:",omitempty"`
	Preview *cluster.StackPreview `json:",omitempty"`
	Runs    cluster.History       // the revisions of commits
	// Due means that the next poll adds a run. Revision is the current one, or 0.
	Due      bool `json:",omitempty"`
	Revision int  `json:",omitempty"`
	// Live is the commit of that revision. Wanted is the one that should run, and to which changed values apply.
	Live, Wanted string `json:",omitempty"`
}

// RedeployRequest has the parameters of POST /skep/stacks/{name}/redeploy.
type RedeployRequest struct {
	// Rebuild is as in cluster.Build.
	Rebuild bool `json:",omitempty"`
}

// CommitRequest is the body of POST /skep/stacks/{name}/commit.
type CommitRequest struct {
	// Ref is a tag or a commit. If it is empty, GitStatus.Wanted is deployed.
	Ref string `json:",omitempty"`
	// Rebuild is as in cluster.Build.
	Rebuild bool `json:",omitempty"`
}

// FollowStatus is a StackFollow without its secrets.
type FollowStatus struct {
	cluster.FollowSpec
	cluster.PollResult
	Paused bool `json:",omitempty"`
	// Draft and Survey are those of StackFollow. Only admins get Survey.
	Draft  bool            `json:",omitempty"`
	Survey *cluster.Survey `json:",omitempty"`
	// DeployKey is a line for authorized_keys, and HostKey a fingerprint. Both are empty unless URL is one of SSH.
	DeployKey, HostKey string `json:",omitempty"`
	// WebhookURL is empty for limited clients, and if the managers do not serve the API with HTTPS.
	WebhookURL string `json:",omitempty"`
	// StatusTo is the kind of forge that gets commit statuses, or "".
	StatusTo                          string `json:",omitempty"`
	AgeRecipient, PreviewAgeRecipient string
}

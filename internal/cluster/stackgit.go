package cluster

import "time"

// FollowSpec says which commits are deployed to a stack.
type FollowSpec struct {
	URL string
	// If Branch is empty, it becomes the repository's default branch at the first poll that succeeds.
	Branch string `json:",omitempty"`
	// Path is a folder in the repository, or Compose files with commas between them. If it is empty, the project is at the top.
	Path string `json:",omitempty"`
	// PushersAreAdmins allows following a stack that is not sealed. Its deploys then have all rights.
	PushersAreAdmins bool   `json:",omitempty"`
	CA               string `json:",omitempty"` // PEM certificates that are trusted besides those of the host
	// Forge is "github", "gitea" or "gitlab", which get commit statuses if there is a token, or "none". ForgeURL is the
	// address of its web pages. If they are empty, they follow from URL where that is possible.
	Forge, ForgeURL string      `json:",omitempty"`
	Previews        PreviewSpec `json:",omitzero"`
}

// PreviewSpec says which branches get a stack of their own.
type PreviewSpec struct {
	Branches []string // patterns in which * stands for any text; without any, there are no previews
	Domain   string   // each preview has a host name directly below it
	Login    string   // who may visit them, as in the label skep.http.login
	Limit    int      // If Limit is zero, it is 3.
	Memory   int64    // of each on a node. If it is zero, it is 1 GiB.
	// Data means that a preview starts with a cleaned copy of the data of its stack.
	Data bool `json:",omitempty"`
}

// GitAccess is what reads a repository.
type GitAccess struct {
	URL       string
	CA, Token string `json:",omitempty"`
	// DeployKey is the seed of an Ed25519 key, and HostKey the server's key in the wire format of SSH.
	DeployKey, HostKey []byte `json:",omitempty"`
}

// StackFollow is the git source of a stack.
type StackFollow struct {
	FollowSpec
	Token, WebhookToken string
	DeployKey, HostKey  []byte // see GitAccess
	// Changed is when the fields above were last set. A poll that began with others is dropped.
	Changed time.Time
	// Paused means that new commits of the branch are not deployed.
	Paused bool `json:",omitempty"`
	// AcceptedSeeds are paths of the project whose volumes keep their first files although commits change them. The
	// deploy warns of that, instead of refusing the commit.
	AcceptedSeeds []string `json:",omitempty"`
	// HoldsAll is only for package migrations, which skips the sources that have it.
	HoldsAll bool `json:",omitempty"`
	// Draft means that commits are only read, until a user asks for the first deploy. Survey is nil until one has been read.
	Draft  bool    `json:",omitempty"`
	Survey *Survey `json:",omitempty"`
	// DraftRef is the GitRun.Ref of a draft's head: Branch if that names a tag, and otherwise empty.
	DraftRef string `json:",omitempty"`
	PollResult
}

// PollResult is what the last poll of a repository found.
type PollResult struct {
	Polled     bool   // a poll has ended since the settings were changed or a redeploy was asked for
	Err        string `json:",omitempty"`
	KeyRefused bool   `json:",omitempty"` // Err may end when the repository gets the deploy key
	// Skipped says, for at most 20 branches, why each has no preview.
	Skipped []string `json:",omitempty"`
	// OverLimit has the commits of those of them that only the limit of previews keeps out, by their branches.
	OverLimit map[string]string `json:",omitempty"`
}

// Access returns what reads the repository.
func (f *StackFollow) Access() GitAccess {
	return GitAccess{URL: f.URL, CA: f.CA, Token: f.Token, DeployKey: f.DeployKey, HostKey: f.HostKey}
}

// StackPreview marks the stack of a branch.
type StackPreview struct {
	Of, Branch      string // Of is the followed stack
	HostName, Login string
}

// RunLog is the end of the output of a Build. GET /skep/stacks/{name}/runs/{run}/log returns it to the role logs, also
// while it grows.
type RunLog struct {
	ID string // of the Build
	Meta
	Text    []byte
	Dropped int `json:",omitempty"` // bytes in front of Text
	// Redacted means that Text and the revision's failure have names in place of the stack's values. Otherwise both need
	// the role operate. A stored log cannot be redacted afterwards, since the values of its time are not known.
	Redacted bool `json:",omitempty"`
}

// StackJob is the work of a container that has the rights of one stack.
type StackJob struct {
	Stack  string
	Sealed bool // otherwise the job has all rights
	// Remove means that the stack is removed with its volumes. The fields after KeptVolumes are then zero.
	Remove               bool
	KeptVolumes          []string // see StackPurge
	Access               GitAccess
	Branch, Commit, Path string
	Ref                  string   // see Commit
	AcceptedSeeds        []string // see StackFollow
	Rebuild              bool     // see Build
	// SurveyOnly means that the commit is read for JobReport.Survey, and not deployed.
	SurveyOnly bool
}

// JobReport is what a StackJob has found so far.
type JobReport struct {
	Author, Subject string
	Moved           bool // the branch is no longer at the commit, so nothing was done
	Unreachable     bool // see FailedUnreachable
	Ended           bool
	Err             string
	Obstacles       []Obstacle // the parts of Err
	Survey          *Survey    // without Commit and Subject; nil unless the job is SurveyOnly and has the files
}

package cluster

import (
	"slices"
	"strings"
	"time"
)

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
	// HoldsAll is set in every new source, because managers of 1.3 otherwise hold fewer commits.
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

// OutcomeQueued is the outcome of a GitRun that has not begun.
const OutcomeQueued Outcome = "queued"

// GitRun is the clone, build and deploy of one commit.
type GitRun struct {
	ID             string
	Commit, Branch string
	// Author and Subject are empty until the commit is cloned.
	Author, Subject string  `json:",omitempty"`
	Outcome         Outcome // queued, deploying, served, failed or superseded
	Reason          string  `json:",omitempty"`
	// Revision is the one that the commit became, and RolledBackTo the one that was restored after it. Each may be 0.
	Revision, RolledBackTo int       `json:",omitempty"`
	Queued, Started, Ended time.Time `json:",omitzero"`
	Attempts               int       `json:",omitempty"` // each new leader begins it again
	// Ref is the tag or commit that was asked for. If it is empty, Commit was the head of Branch.
	Ref string `json:",omitempty"`
	// Submitted means that its job has ended, and that it gets the outcome of the deploy of Revision.
	Submitted bool `json:",omitempty"`
	Cancelled bool `json:",omitempty"`
	// Held are the risks for which the run has failed before it changed anything. Accepted are those that a user has
	// accepted, which do not stop it.
	Held, Accepted []DeployRisk `json:",omitempty"`
	// Obstacles are the parts of Reason, if a setting would remove at least one of them.
	Obstacles []Obstacle `json:",omitempty"`
	// Retries counts the runs of this commit before it that were Unreachable.
	Retries int `json:",omitempty"`
	// Unreachable means that the repository or a registry has failed. It is repeated after a growing pause.
	Unreachable bool `json:",omitempty"`
	// Reported is the last outcome that was sent to the forge, and StatusErr says why that failed.
	Reported  Outcome `json:",omitempty"`
	StatusErr string  `json:",omitempty"`
}

// Open reports whether the run has yet to end.
func (r GitRun) Open() bool { return r.Outcome == OutcomeQueued || r.Outcome == OutcomeDeploying }

// State returns the outcome to show to users, which is "held" or "cancelled" for a run that has failed for that reason.
func (r GitRun) State() string {
	switch {
	case r.Outcome != OutcomeFailed:
	case len(r.Held) > 0:
		return "held"
	case r.Cancelled:
		return "cancelled"
	}
	return string(r.Outcome)
}

// ReasonLine returns Reason on one line.
func (r GitRun) ReasonLine() string {
	return strings.Join(strings.Fields(strings.NewReplacer(":\n", ": ", "\n", "; ").Replace(r.Reason)), " ")
}

// FailedRun returns the newest run that has served or failed, and whether it failed. s may be nil.
func (s *Stack) FailedRun() (GitRun, bool) {
	if s != nil {
		for _, r := range slices.Backward(s.Runs) {
			if r.Outcome == OutcomeServed || r.Outcome == OutcomeFailed && !r.Cancelled {
				return r, r.Outcome == OutcomeFailed
			}
		}
	}
	return GitRun{}, false
}

// RunLog is the end of the output of a GitRun. GET /skep/stacks/{name}/runs/{run}/log returns it to the role logs, also
// while it grows.
type RunLog struct {
	ID string // of the run
	Meta
	Text    []byte
	Dropped int `json:",omitempty"` // bytes in front of Text
	// Redacted means that Text and the run's Reason have names in place of the stack's values. Otherwise both need
	// the role operate. A stored log cannot be redacted afterwards, since the values of its time are not known.
	Redacted bool `json:",omitempty"`
}

// WantedCommit returns the commit that should run: that of the newest run which was not cancelled, unless the stack was
// rolled back since. It returns "" if there is none.
func (s *Stack) WantedCommit() string {
	d := s.Last()
	// A revision that was not made from the repository changes the wanted commit only if it is a rollback.
	deployDecides := d.BackTo != 0 || d.Commit != ""
	for _, r := range slices.Backward(s.Runs) {
		switch {
		case r.Cancelled: // look at the run before it
		case deployDecides && d.Started.After(r.Queued) && !r.Open(): // the run has ended, and the last deploy is newer
			return d.Commit
		case r.RolledBackTo != 0:
			return s.DeployOf(r.RolledBackTo).Commit
		default:
			return r.Commit
		}
	}
	return d.Commit
}

// StackJob is the work of a container that has the rights of one stack.
type StackJob struct {
	Stack  string
	Sealed bool // otherwise the job has all rights
	// Remove means that the stack is removed with its volumes. The other fields are then zero.
	Remove               bool
	Access               GitAccess
	Branch, Commit, Path string
	Ref                  string       // see GitRun
	Accepted             []DeployRisk // see GitRun
	AcceptedSeeds        []string     // see StackFollow
	// SurveyOnly means that the commit is read for JobReport.Survey, and not deployed.
	SurveyOnly bool
}

// JobReport is what a StackJob has found so far.
type JobReport struct {
	Author, Subject string
	Moved           bool // the branch is no longer at the commit, so nothing was done
	Unreachable     bool // see GitRun
	Held            []DeployRisk
	Ended           bool
	Err             string
	Obstacles       []Obstacle // the parts of Err
	Survey          *Survey    // without Commit and Subject; nil unless the job is SurveyOnly and has the files
}

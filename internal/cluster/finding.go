package cluster

// Finding is the result of a check of `skep doctor` or `skep network doctor`.
type Finding struct {
	About string // clock, kernel, …
	Level FindingLevel
	Text  string
	Do    string `json:",omitempty"` // what solves the problem
	// Condition is the kind of the problem, if the finding comes from the list of problems.
	Condition string `json:",omitempty"`
	// Key identifies the finding within a daemon, even if the text changes.
	Key string `json:"-"`
}

// FindingLevel is the severity of a finding.
type FindingLevel string

// The levels.
const (
	FindingOK      FindingLevel = "ok"
	FindingWarning FindingLevel = "warning" // works, and may not for long
	FindingError   FindingLevel = "error"   // does not work
)

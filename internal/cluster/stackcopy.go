package cluster

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"
)

// DataCopy is the part of a revision that gives its stack the data of another, before it writes services.
type DataCopy struct {
	From string
	// Time limits the backups that are used. If it is zero, the present data is copied.
	Time time.Time `json:",omitzero"`
	// Cleans means that a job removes personal data first.
	Cleans bool `json:",omitempty"`
	// Via is the temporary stack in which that happens, and in which dumps are loaded. It is empty if none is needed.
	Via string `json:",omitempty"`
	// Nodes has the node that gets the data of each node of From, by their ids. Other data stays where it is.
	Nodes map[string]string `json:",omitempty"`

	// Staged means that Restores and Loads are set. The restores of present data have no Backup.
	Staged   bool       `json:",omitempty"`
	Restores []Restore  `json:",omitempty"`
	Loads    []CopyLoad `json:",omitempty"`
}

// CopyLoad is the load of a dump into a service of a temporary stack.
type CopyLoad struct {
	Service, Backup string
	Begun, Done     bool `json:",omitempty"`
}

// InPlace reports whether the stack has the copied volumes. c may be nil.
func (c *DataCopy) InPlace() bool {
	return c != nil && c.Staged && !slices.ContainsFunc(c.Restores, func(x Restore) bool { return !x.Done })
}

// RevisionRef names a revision of any stack.
type RevisionRef struct {
	Stack  string
	Number int
}

// TemporaryCopy marks an isolated copy that the leader has made, and removes when it has served its purpose.
type TemporaryCopy struct {
	// For is the stack whose revision waits for its data or, with Check, whose backups it checks.
	For   string
	Check bool `json:",omitempty"`
}

// TemporaryName returns the name of a temporary copy of a stack. The same seed gives the same name, which never has the
// form of a preview's.
func TemporaryName(stack, purpose, seed string) string {
	return fmt.Sprintf("%s-%s-%.2x", previewSlug(stack), purpose, sha256.Sum256([]byte(stack+"\x00"+seed)))
}

// RestoreCheck says whether the backups of a stack have started in an isolated copy.
type RestoreCheck struct {
	// Asked means that a user waits for the next attempt.
	Asked bool `json:",omitempty"`
	// Tried is when the last attempt ended. Obstacle says why that could not run, or is empty.
	Tried    time.Time `json:",omitzero"`
	Obstacle string    `json:",omitempty"`
	// Failure is that of the last attempt that has run. It is nil if that has worked.
	Failure *Failure `json:",omitempty"`

	// Worked is when an attempt last worked, and Took how long that one took.
	Worked time.Time     `json:",omitzero"`
	Took   time.Duration `json:",omitempty"`
	// Unchecked has the services with backups that this one has not started.
	Unchecked []string `json:",omitempty"`
}

// ShownTo returns what a client of the stack sees of the check. rights is nil for all rights.
func (c RestoreCheck) ShownTo(rights *ClientRights) RestoreCheck {
	c.Failure = c.Failure.shownTo(rights)
	return c
}

// IsClosed reports whether the stack is an isolated copy. s may be nil.
func (s *Stack) IsClosed() bool { return s != nil && s.Seal != nil && s.Seal.ClosedCopy }

// IsDisposable reports whether the stack is a preview or an isolated copy. These get no backups, standbys or alerts. s may be nil.
func (s *Stack) IsDisposable() bool { return s != nil && s.Preview != nil || s.IsClosed() }

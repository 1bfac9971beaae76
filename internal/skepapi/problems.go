package skepapi

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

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

// Severity says how much a problem matters.
type Severity string

// The severities.
const (
	SeverityError   Severity = "error"
	SeverityWarning Severity = "warning"
	SeverityNote    Severity = "note" // sends no alert, and fails no command
)

// ProblemStatus is an item of GET /skep/problems.
type ProblemStatus struct {
	cluster.Problem
	Condition string // its health.Kind
	Severity  Severity
	// Warning is the problem on one line, as `info` shows it.
	Warning string
	// Check is the output of the health check of a replica that starts slowly or was stopped. Only clients that may read logs get it.
	Check string `json:",omitempty"`
	// Cause is the Key of the problem that explains this one. If it is empty, none does.
	Cause string `json:",omitempty"`
}

// Risk is an item of GET /skep/risks: something that the loss of one server would cost. Unlike a Problem, it sends no alert.
type Risk struct {
	Kind RiskKind
	// ServiceID is empty for a risk of the whole swarm.
	ServiceID    string `json:",omitempty"`
	Text, Advice string
}

// RiskKind is the code of a kind of Risk.
type RiskKind string

// The kinds.
const (
	RiskManagers   RiskKind = "managers"
	RiskVolume     RiskKind = "volume"
	RiskRoom       RiskKind = "room"
	RiskOneReplica RiskKind = "one-replica"
	RiskOneNode    RiskKind = "one-node"
	RiskDNS        RiskKind = "dns"
)

// TimelineQuery selects what lasted into a period, and concerns a stack or the whole swarm. Until and Stack may be zero.
type TimelineQuery struct {
	Since, Until time.Time
	Stack        string
}

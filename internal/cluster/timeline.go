package cluster

import "time"

// TimelineAge is how long the timeline keeps an entry after its end.
const TimelineAge = 30 * 24 * time.Hour

// TimelineEntry is something that has happened in the swarm. Package timeline writes it.
type TimelineEntry struct {
	ID string
	Meta
	// Key names the subject, and State its state. A new state of a subject is a new entry.
	Key, State string `json:",omitempty"`
	Happening
}

// Happening is an item of GET /skep/timeline.
type Happening struct {
	Kind HappeningKind
	// Ended is zero while it lasts, and equals Time if it has no duration.
	Time  time.Time
	Ended time.Time `json:",omitzero"`
	// Returns counts how often a problem has come back between Time and Ended.
	Returns int `json:",omitempty"`
	// Trouble means that it is an error, a warning, a failed deploy or restore, or an unplanned boot.
	Trouble bool `json:",omitempty"`
	Title   string
	Detail  string `json:",omitempty"`
	// Condition is the health.Kind of a problem, and Name is that of its subject or of a removed node.
	Condition, Name          string `json:",omitempty"`
	Stack, ServiceID, NodeID string `json:",omitempty"`
	Author                   string `json:",omitempty"` // of a deploy or a maintenance
}

// HappeningKind is the kind of a Happening.
type HappeningKind string

// The kinds.
const (
	HappenedProblem     HappeningKind = "problem"
	HappenedBoot        HappeningKind = "boot"
	HappenedRemoval     HappeningKind = "node-removed"
	HappenedLeader      HappeningKind = "leader"
	HappenedAddress     HappeningKind = "address"
	HappenedRestore     HappeningKind = "restore"
	HappenedDeploy      HappeningKind = "deploy"
	HappenedMaintenance HappeningKind = "maintenance"
)

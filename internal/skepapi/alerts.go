package skepapi

import (
	"cmp"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// ReceiverChange is the body of POST /skep/alert-receivers/{name}/update. A field that is nil keeps the value of the
// ReceiverSpec, and an empty one resets it.
type ReceiverChange struct {
	Type                      *cluster.ReceiverType
	URL, Secret, CACert, From *string
	Stacks, To                *[]string
	Logs                      *bool
	Every                     *time.Duration
}

// Apply returns the spec with the change. With another type, it drops the settings that only the former type has.
func (c ReceiverChange) Apply(s cluster.ReceiverSpec) cluster.ReceiverSpec {
	if c.Type != nil && *c.Type != s.Type {
		s.Type, s.Secret, s.From, s.To, s.Every = *c.Type, "", "", nil, 0
	}
	s.URL, s.Secret, s.CACert = *cmp.Or(c.URL, &s.URL), *cmp.Or(c.Secret, &s.Secret), *cmp.Or(c.CACert, &s.CACert)
	s.Stacks, s.Logs = *cmp.Or(c.Stacks, &s.Stacks), *cmp.Or(c.Logs, &s.Logs)
	s.From, s.To, s.Every = *cmp.Or(c.From, &s.From), *cmp.Or(c.To, &s.To), *cmp.Or(c.Every, &s.Every)
	return s
}

// ReceiverStatus is a receiver as the API shows it.
type ReceiverStatus struct {
	Name    string
	Type    cluster.ReceiverType
	Server  string // scheme and host of the URL
	Stacks  []string
	Logs    bool
	To      []string
	Every   time.Duration `json:",omitempty"`
	Waiting int           // messages that it has not taken yet
	Err     string        `json:",omitempty"`
	Secret  string        `json:",omitempty"` // only when it was just generated
}

// MuteRequest is the body of POST /skep/alerts/mute.
type MuteRequest struct {
	// Target is the name of a service, a stack or a node, optionally after service/, stack/ or node/. If it is empty, it is
	// the whole swarm.
	Target string
	// For is how long no alert is sent. Zero ends a mute.
	For time.Duration
}

// AlertState is the state of a problem in the API.
type AlertState string

// States of problems.
const (
	AlertPending    AlertState = "pending" // it has not lasted long enough
	AlertFiring     AlertState = "firing"
	AlertMuted      AlertState = "muted"
	AlertRecovering AlertState = "recovering" // it is gone, but not for long enough
	AlertResolved   AlertState = "resolved"
)

// AlertStatus is a problem as the API shows it.
type AlertStatus struct {
	ID string `json:",omitempty"` // empty while it is pending
	cluster.Problem
	State AlertState
	Ended time.Time `json:",omitzero"`
	// Cause is the Name, and CauseKind the Kind, of the alert that stands for this one.
	Cause     string `json:",omitempty"`
	CauseKind string `json:",omitempty"`
}

// AlertList is the answer of GET /skep/alerts. Resolved alerts come last, the newest first.
type AlertList struct {
	Alerts []AlertStatus
	Mutes  []cluster.Mute
	// Receivers is the number of receivers that are not heartbeats.
	Receivers int
}

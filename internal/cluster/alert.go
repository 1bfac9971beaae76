package cluster

import "time"

// Alert is a problem that has lasted long enough to be reported. Package notify writes it.
type Alert struct {
	ID string
	Meta
	Problem
	Ended time.Time `json:",omitzero"`
	// Replaced means that it has ended because a further failure has got an alert of its own.
	Replaced bool `json:",omitempty"`
	// Cause is the id of the alert that stands for this one.
	Cause string `json:",omitempty"`
	// Repeats counts the reminders of it, and RepeatedAt is the time of the last.
	Repeats    int       `json:",omitempty"`
	RepeatedAt time.Time `json:",omitzero"`
	// Deliveries has the delivery state for each receiver that gets this alert, by the receiver's id.
	Deliveries map[string]Delivery `json:",omitempty"`
}

// The kinds of the alerts that have ended when they begin, and have only one message.
const (
	AlertRebooted = "rebooted" // hosts have booted without a shutdown
	AlertReplaced = "replaced" // a push has replaced a rollback or a promotion
)

// OneOff reports whether the alert is about an event, and so has only one message.
func (a *Alert) OneOff() bool { return a.Kind == AlertRebooted || a.Kind == AlertReplaced }

// Open reports whether the alert has not ended.
func (a *Alert) Open() bool { return a.Ended.IsZero() }

// Delivery says whether an alert has been sent to a receiver.
type Delivery string

// The states of a delivery. A delivery is removed when the receiver has been notified that the alert has ended.
const (
	DeliveryDue  Delivery = "due"
	DeliveryTold Delivery = "told"
)

// ReceiverType is the protocol of a receiver.
type ReceiverType string

// Types of receivers.
const (
	ReceiverWebhook   ReceiverType = "webhook"
	ReceiverSlack     ReceiverType = "slack"
	ReceiverNtfy      ReceiverType = "ntfy"
	ReceiverMail      ReceiverType = "mail"
	ReceiverHeartbeat ReceiverType = "heartbeat" // gets no alerts, but a request at regular intervals
)

// ReceiverSpec is the body of POST /skep/alert-receivers. The API never returns URL, and Secret only to the request that adds it.
type ReceiverSpec struct {
	Name string
	// If Type is empty, it is mail for a URL of SMTP and otherwise webhook.
	Type ReceiverType `json:",omitempty"`
	URL  string
	// If Stacks is not empty, the receiver gets only the alerts of their services.
	Stacks []string `json:",omitempty"`
	// Logs means that messages have the last lines of a failed task.
	Logs bool `json:",omitempty"`
	// Secret signs the messages of a webhook. If it is empty, the receiver keeps its own or gets a new one.
	Secret string `json:",omitempty"`
	// CACert verifies the server, in PEM. If it is empty, the CAs of the host do.
	CACert string        `json:",omitempty"`
	From   string        `json:",omitempty"` // of mail
	To     []string      `json:",omitempty"`
	Every  time.Duration `json:",omitempty"` // between heartbeats
}

// Receiver gets alerts. Users write the spec, and the leader writes Err.
type Receiver struct {
	ID string
	Meta
	ReceiverSpec
	// Err is the error of the last delivery, without the URL.
	Err string `json:",omitempty"`
}

// Mute holds back the alerts of a part of the swarm until a time. At most one of ServiceID, Stack and NodeID is set.
type Mute struct {
	ID string
	Meta
	Target    string // as in MuteRequest, with the prefix
	ServiceID string `json:",omitempty"`
	Stack     string `json:",omitempty"`
	NodeID    string `json:",omitempty"`
	Until     time.Time
}

// Covers reports whether the mute holds back the alert of a problem at now.
func (m *Mute) Covers(p *Problem, now time.Time) bool {
	return now.Before(m.Until) && (m.ServiceID == "" || m.ServiceID == p.ServiceID) && (m.Stack == "" || m.Stack == p.Stack) &&
		(m.NodeID == "" || m.NodeID == p.NodeID)
}

package feed

import "time"

// CallOutages is the call of the Leader by which a gateway reports all its outages, at most MaxOutages. The leader
// forgets a report after OutageTime.
const (
	CallOutages = "outages"
	MaxOutages  = 100
	OutageTime  = 45 * time.Second
)

// Outage is a port of a service at which a gateway has found no task that works.
type Outage struct {
	Service, Task string // ids; the task is one of those that fail
	Port          uint16 // to which requests go
	// Refused means that nothing listens on the port. If neither it nor Check is set, the task does not answer.
	Refused bool `json:",omitempty"`
	// Check is the error of the health check, in at most MaxCheckError bytes.
	Check string `json:",omitempty"`
	// Auth means that the server of a forwardauth, which is no service, has failed instead. Task and Port are then zero.
	Auth bool `json:",omitempty"`
	// Hung means that only Task fails: it answers no request, and the others get its share. Port is then zero.
	Hung bool `json:",omitempty"`
	// Erring means that Task answers with the server error in Check, and Port is zero. Only Task fails, on all pages.
	// A gateway of 1.4 may set Page instead, which then means the same as a PageResult.
	Erring bool   `json:",omitempty"`
	Page   string `json:",omitempty"`
}

// Unreachable reports whether the gateway's packets get no reply.
func (o Outage) Unreachable() bool { return !o.Refused && !o.Auth && !o.Hung && o.Check == "" }

// MaxCheckError bounds Outage.Check.
const MaxCheckError = 200

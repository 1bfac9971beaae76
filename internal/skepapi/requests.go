package skepapi

import (
	"net/http"
	"strconv"
	"time"
)

// RequestAge is how long failed and slow requests are kept at most.
const RequestAge = 7 * 24 * time.Hour

// Request is a request through the gateway that has failed or was slow.
type Request struct {
	ID   string
	Time time.Time // when it began
	// Path has * in place of each part that could be a token.
	Method, Host, Path string
	Status             int
	// Duration lasts until the header of the answer, or until the failure.
	Duration time.Duration
	// Service is a name in answers of the API, and an id between nodes.
	Service string
	// Task is the id of the last task that the request was sent to.
	Task     string `json:",omitempty"`
	Stack    string `json:",omitempty"`
	Revision int    `json:",omitempty"` // 0 if it is not known
	// Reason is the gateway's, and empty if the task has answered.
	Reason string `json:",omitempty"`
}

// Failed reports whether the request has failed by the fault of the server.
func (r Request) Failed() bool {
	return r.Status >= http.StatusInternalServerError || r.Status < http.StatusBadRequest && r.Reason != ""
}

// Refused reports whether the request has an error of the client. One whose client has left is slow instead.
func (r Request) Refused() bool { return r.Status >= http.StatusBadRequest && r.Status < 499 }

// Outcome returns the status, and what is wrong if that does not say so.
func (r Request) Outcome() string {
	switch status := strconv.Itoa(r.Status); {
	case r.Status >= http.StatusInternalServerError, r.Refused():
		return status
	case r.Status >= http.StatusBadRequest:
		return "no answer"
	case r.Failed():
		return status + ", cut off"
	default:
		return status + ", slow"
	}
}

// RequestGroup stands for the kept requests with the same service, method, status and pattern of the path.
type RequestGroup struct {
	Pattern string
	Count   int
	Last    Request
	// FirstID is that of the oldest of them, which is often nearest to the cause.
	FirstID string
	// First is when this began, also if that was before the time that was asked for.
	First time.Time
	// New means that it began with the stack's live revision, which is not its first.
	New bool `json:",omitempty"`
}

// Requests is the answer of GET /skep/requests.
type Requests struct {
	// Groups has the server errors first, then the slow requests, then the errors of clients, each with the most frequent
	// first. More counts those that it leaves out.
	Groups []RequestGroup
	More   int `json:",omitempty"`
	// Latest has the last requests if an id, a path or an end was asked for, the newest first, and Log what was logged during the first of them.
	Latest []Request     `json:",omitempty"`
	Log    []RequestLine `json:",omitempty"`
	// Oldest is the time of the oldest request that is kept of these services, and zero if there is none.
	Oldest time.Time `json:",omitzero"`
	// Missing says which nodes or logs have not answered.
	Missing []string `json:",omitempty"`
}

// RequestLine is a line that a service has logged.
type RequestLine struct {
	Time          time.Time
	Service, Text string
}

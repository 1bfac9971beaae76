package feed

import (
	"strings"
	"time"
)

// RequestIDHeader has the id of a request, for the task and in the answer.
const RequestIDHeader = "X-Request-Id"

// KeptRequest is a request that has failed or was slow. The fields are those of skepapi.Request.
type KeptRequest struct {
	ID                 string
	Time               time.Time
	Method, Host, Path string
	Status             int
	Duration           time.Duration
	Service            string // its id
	Task, Reason       string `json:",omitempty"`
	Client             uint8
}

// ValidRequestID reports whether an id that a client or a task has chosen is safe in logs and commands.
func ValidRequestID(id string) bool {
	const allowed = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_.:=+/"

	return id != "" && len(id) <= 128 && strings.Trim(id, allowed) == ""
}

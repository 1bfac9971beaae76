package statustext

import (
	"fmt"
	"strings"
	"time"
)

const killedAfter = "killed after "

// Killed returns the message of a task that was still running at the end of its stop grace period.
func Killed(period time.Duration) string {
	return fmt.Sprintf("%s%s, since it had not stopped: make it exit at its stop signal, or raise stop_grace_period",
		killedAfter, period)
}

// IsKilled reports whether a message is from Killed.
func IsKilled(message string) bool { return strings.HasPrefix(message, killedAfter) }

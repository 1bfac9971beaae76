package health

import (
	"log/slog"
	"strings"
)

// TaskPullsFail is about the id of a service. The detail is the registry.
var TaskPullsFail = Kind{"task-pulls-fail", slog.LevelWarn,
	aboutPulls + "%[1]s from %[2]s has failed, so this node runs its own copy, which may be old"}

const aboutPulls = "the pull of the image of service "

// PullsOf returns the id of the service if a warning of `info` is of the kind TaskPullsFail, and otherwise "".
func PullsOf(warning string) (id string) {
	if rest, found := strings.CutPrefix(warning, "WARNING: "+aboutPulls); found {
		id, _, _ = strings.Cut(rest, " ")
	}
	return id
}

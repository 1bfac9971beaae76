package agent

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/statustext"
)

// maxCheckOutput limits the output of a health check in the status of a task.
const maxCheckOutput = 300

// endedUnhealthy returns the status of a task that was stopped for failing its health check. before and after are its
// container before and after the stop.
func endedUnhealthy(st cluster.Status, before, after Container) cluster.Status {
	cause, check := "unhealthy container", before.LastCheck
	if check != nil && st.State < cluster.StateRunning {
		cause += fmt.Sprintf(": stopped after %s without passing its health check%s",
			check.End.Sub(before.Started).Round(time.Second), statustext.StartPeriodHint)
	}
	st.ContainerID = after.ID
	if st = ended(st, after, cause); check != nil && st.State == cluster.StateFailed {
		st.Message += statustext.LastCheck + outputOf(check)
	}
	return st
}

// noteSlowStart sets the Err of a starting task if its container is unhealthy, and clears it otherwise. Only a task with
// data goes on starting in that state.
func noteSlowStart(st *cluster.Status, c Container) {
	if st.Err = ""; c.Health == container.Unhealthy && c.LastCheck != nil {
		st.Err = fmt.Sprintf("%s in its first %s, and keeps starting since it has data", statustext.SlowStart, c.LastCheck.End.Sub(c.Started).Round(time.Second))
		st.Message = "starting" + statustext.LastCheck + outputOf(c.LastCheck)
	}
}

// outputOf returns the end of a health check's output as one line, or its exit code if it has printed nothing.
func outputOf(check *container.HealthcheckResult) string {
	output := strings.Join(strings.Fields(sanitize.Line(check.Output)), " ")
	if extra := len(output) - maxCheckOutput; extra > 0 { // programs print the error last
		output = "…" + strings.ToValidUTF8(output[extra:], "")
	}
	return cmp.Or(output, fmt.Sprintf("exit code %d, no output", check.ExitCode))
}

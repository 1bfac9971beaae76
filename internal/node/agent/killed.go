package agent

import (
	"syscall"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/statustext"
)

// killMessage returns the message of a task whose container c was killed at the end of its stop grace period, or "".
// took is how long its stop has taken.
func killMessage(t *nodeapi.WantedTask, c Container, took time.Duration) string {
	period := cluster.DefaultStopGrace
	if seconds := grace(t); seconds != nil {
		period = time.Duration(*seconds) * time.Second
	}

	wasKilled := c.State == container.StateExited && c.ExitCode == 128+int(syscall.SIGKILL) && c.Err == ""
	if !wasKilled || period == 0 || took < period {
		return ""
	}

	return statustext.Killed(period)
}

package agent

import (
	"fmt"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/cluster"
)

// step is the next action of a worker.
type step int

const (
	idle    step = iota // wait until the desired state changes
	prepare             // pull the image, create the container
	start               // start it and wait until it is healthy
	watch               // wait until it exits
	stop                // stop it
	remove              // stop and remove it
	release             // the task has ended: unmount its volumes
	done                // forget the task
)

func (s step) String() string {
	return [...]string{"idle", "prepare", "start", "watch", "stop", "remove", "release", "done"}[s]
}

// next returns the next step for a task, given its desired state, its status, and whether its container has
// been removed. gone means that the task is no longer assigned to this node.
func next(desired cluster.State, gone bool, st cluster.Status, removed bool) step {
	observed := st.State
	switch {
	case (gone || desired >= cluster.StateRemove) && !removed:
		return remove
	case st.Ended != 0: // the task has ended, but its volumes are still mounted
		return release
	case gone:
		return done
	case observed.Terminal() || removed:
		return idle
	case desired >= cluster.StateShutdown:
		return stop
	case observed < cluster.StateReady:
		return prepare
	case observed == cluster.StateReady && desired < cluster.StateRunning:
		return idle
	case observed < cluster.StateRunning:
		return start
	}
	return watch
}

// exitError describes the failure of a task's container, with Docker's text.
type exitError struct {
	code  int
	cause string
}

func (e exitError) Error() string {
	switch {
	case e.code == 0:
		return "task: " + e.cause
	case e.cause != "":
		return fmt.Sprintf("task: non-zero exit (%d): %s", e.code, e.cause)
	}
	return fmt.Sprintf("task: non-zero exit (%d)", e.code)
}

// ended returns the status of a task whose container has exited. If cause is not empty, the task fails with it,
// whatever the exit code is.
func ended(st cluster.Status, c Container, cause string) cluster.Status {
	st.Serving, st.ExitCode, st.PID = false, c.ExitCode, 0
	if c.Halted {
		st.State, st.Message, st.Err = cluster.StateShutdown, "stopped by the shutdown of its host", ""
		return st
	}
	if c.ExitCode == 0 && cause == "" {
		st.State, st.Message, st.Err = cluster.StateComplete, "finished", ""
		return st
	}
	if cause == "" && c.Err != "" {
		st.State, st.Err = cluster.StateFailed, lostMessage(c)
		return st
	}
	if cause == "" && c.OOM {
		cause = outOfMemory(c.MemoryLimit)
	}
	st.State, st.Err = cluster.StateFailed, exitError{c.ExitCode, cause}.Error()
	return st
}

// lostMessage returns the error of a task whose container did not exit by itself. The cause comes first, because
// `service ps` cuts the text, and the exit code alone would suggest a kill.
func lostMessage(c Container) string { return fmt.Sprintf("%s (exit code %d)", c.Err, c.ExitCode) }

// outOfMemory returns the message for a container that the OOM killer has killed.
func outOfMemory(limit int64) string {
	if limit == 0 {
		return "out of memory: the host had none left, and the container has no limit"
	}
	return "out of memory: it needed more than its limit of " + units.BytesSize(float64(limit))
}

// failed returns the status after a permanent error: REJECTED before the start, FAILED after it.
func failed(st cluster.Status, err error) cluster.Status {
	st.Serving, st.Err = false, err.Error()
	if st.State < cluster.StateStarting {
		st.State = cluster.StateRejected
	} else {
		st.State = cluster.StateFailed
	}
	return st
}

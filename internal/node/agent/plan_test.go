package agent

import (
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestNext(t *testing.T) {
	const (
		ready, running, complete = cluster.StateReady, cluster.StateRunning, cluster.StateComplete
		shut, gone               = cluster.StateShutdown, cluster.StateRemove
	)
	for _, c := range []struct {
		desired cluster.State
		gone    bool
		have    cluster.State
		removed bool
		want    step
		ended   cluster.State
	}{
		{running, false, cluster.StateAccepted, false, prepare, 0},
		{ready, false, cluster.StatePreparing, false, prepare, 0},
		{ready, false, ready, false, idle, 0},
		{running, false, ready, false, start, 0},
		{complete, false, ready, false, start, 0},
		{running, false, cluster.StateStarting, false, start, 0},
		{running, false, running, false, watch, 0},
		{ready, false, running, false, watch, 0},
		{running, false, complete, false, idle, 0},
		{running, false, cluster.StateFailed, false, idle, 0},
		{shut, false, cluster.StateAccepted, false, stop, 0},
		{shut, false, running, false, stop, 0},
		{shut, false, shut, false, idle, 0},
		{shut, false, cluster.StateRejected, false, idle, 0},
		{gone, false, running, false, remove, 0},
		{gone, false, cluster.StateFailed, false, remove, 0},
		{gone, false, shut, true, idle, 0},
		{gone, true, shut, true, done, 0},
		{running, true, running, false, remove, 0},
		{running, true, shut, true, done, 0},
		{running, false, shut, true, idle, 0},
		{running, false, running, false, release, cluster.StateFailed}, // but for its volumes
		{shut, false, running, false, release, cluster.StateFailed},
		{gone, false, running, false, remove, cluster.StateFailed},
		{gone, true, running, true, release, cluster.StateFailed},
	} {
		if got := next(c.desired, c.gone, cluster.Status{State: c.have, Ended: c.ended}, c.removed); got != c.want {
			t.Errorf("desired %v gone %v have %v removed %v: %v, want %v", c.desired, c.gone, c.have, c.removed, got, c.want)
		}
	}
}

func TestExitStatusHasDockersText(t *testing.T) {
	for _, c := range []struct {
		c     Container
		cause string
		state cluster.State
		err   string
	}{
		{Container{}, "", cluster.StateComplete, ""},
		{Container{ExitCode: 137}, "", cluster.StateFailed, "task: non-zero exit (137)"},
		{Container{ExitCode: 137}, "unhealthy container", cluster.StateFailed, "task: non-zero exit (137): unhealthy container"},
		{Container{ExitCode: 137, OOM: true, MemoryLimit: 64 << 20}, "", cluster.StateFailed, "task: non-zero exit (137): out of memory: it needed more than its limit of 64MiB"},
		{Container{ExitCode: 137, OOM: true}, "", cluster.StateFailed, "task: non-zero exit (137): out of memory: the host had none left, and the container has no limit"},
		{Container{ExitCode: 0, OOM: true, MemoryLimit: 64 << 20}, "", cluster.StateComplete, ""},
		{Container{}, "unhealthy container", cluster.StateFailed, "task: unhealthy container"},
	} {
		got := ended(cluster.Status{State: cluster.StateRunning, Message: "started", Serving: true}, c.c, c.cause)
		if got.State != c.state || got.Err != c.err || got.Serving {
			t.Errorf("%+v %q: %+v", c.c, c.cause, got)
		}
	}
}

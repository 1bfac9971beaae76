//go:build root

package engine

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
)

// TestHealthResetsOnRestart checks that a restarted container's health is "starting", whatever it was before.
func TestHealthResetsOnRestart(t *testing.T) {
	r := newRig(t)
	id := r.run([]string{"sleep", "1000"}, func(q *CreateRequest) {
		q.Request.Config.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "false"}, Interval: 50e6, Retries: 1}
	})
	eventually(t, "unhealthy", func() bool { return r.inspect(id).State.Health.Status == container.Unhealthy })
	c := mustFind(t, r, id)
	c.Mu.Lock()
	config, check := *c.Rec.Config, *c.Rec.Config.Healthcheck // copies, because the probes read them without the lock
	check.Interval = time.Hour                                // no probe before we look
	config.Healthcheck, c.Rec.Config = &check, &config
	c.Mu.Unlock()
	r.must(r.Restart(t.Context(), id, StopOptions{Timeout: new(int)}))
	if h := r.inspect(id).State.Health; h.Status != container.Starting || h.FailingStreak != 0 {
		t.Errorf("after a restart: %+v", h)
	}
}

// TestUnhealthyIsRestarted covers containers whose label asks for a restart.
func TestUnhealthyIsRestarted(t *testing.T) {
	r := newRig(t)
	probed := func(label string) string {
		return r.run([]string{"sleep", "1000"}, func(q *CreateRequest) {
			q.Request.Config.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "false"}, Interval: 50e6, Retries: 2}
			q.Request.Config.Labels = map[string]string{"skep.restart.unhealthy": label}
			q.Request.Config.StopSignal = "KILL"
		})
	}
	id, other := probed("true"), probed("false")
	first := r.inspect(id).State.Pid
	eventually(t, "another run", func() bool { s := r.inspect(id).State; return s.Running && s.Pid != first })
	was := r.inspect(other).State
	eventually(t, "unhealthy", func() bool { return r.inspect(other).State.Health.FailingStreak > 4 })
	if is := r.inspect(other).State; is.Pid != was.Pid {
		t.Errorf("restarted without being asked for: %+v", is)
	}
	r.must(r.Stop(t.Context(), id, StopOptions{}))
	if s := r.inspect(id).State; s.Running {
		t.Errorf("a stopped container is %+v", s)
	}
}

func TestTimedOutCheckLeavesNoProcesses(t *testing.T) {
	r := newRig(t)
	id := r.run([]string{"sleep", "1000"}, func(q *CreateRequest) {
		hang := "test -e /tmp/done && exit; sleep 3600 | cat"
		q.Request.Config.Healthcheck = &container.HealthConfig{Test: []string{"CMD-SHELL", hang}, Interval: 1e6, Timeout: 100e6}
	})
	eventually(t, "many checks that hang", func() bool { return r.inspect(id).State.Health.FailingStreak >= 20 })
	r.must(os.WriteFile(fmt.Sprintf("/proc/%d/root/tmp/done", r.inspect(id).State.Pid), nil, 0o644))
	eventually(t, "a check after those", func() bool { return r.inspect(id).State.Health.Status == container.Healthy })
	top, err := r.Top(t.Context(), id, "-eo pid,args")
	r.must(err)
	if all := fmt.Sprint(top.Processes); strings.Contains(all, " sleep 3600]") || strings.Contains(all, " cat]") || !strings.Contains(all, "sleep 1000") {
		t.Errorf("the container has %s", all)
	}
}

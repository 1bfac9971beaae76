package probes

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
)

func TestATaskIsHealthySoonerButNeverUnhealthySooner(t *testing.T) {
	const s = time.Second
	type config = container.HealthConfig
	for name, c := range map[string]struct {
		task               bool
		config             config
		from, until        time.Duration // when the check passes
		healthy, unhealthy time.Duration
	}{
		"container":      {false, config{}, 3 * s, 40 * s, 30 * s, 120 * s},
		"task":           {true, config{}, 3 * s, 40 * s, 3 * s, 120 * s},
		"slow task":      {true, config{}, 33 * s, 70 * s, 34 * s, 150 * s},
		"broken task":    {true, config{}, 0, 0, 0, 90 * s},
		"start interval": {true, config{StartPeriod: 70 * s, StartInterval: 7 * s}, s, 8 * s, 7 * s, 97 * s},
		"brief success":  {true, config{StartPeriod: 60 * s, Interval: 5 * s}, s, 2 * s, s, 70 * s},
	} {
		now, status := time.Unix(0, 0), container.Starting
		schedule := Schedule{Config: c.config, Started: now, Task: c.task}
		var healthy, age time.Duration
		for failures := 0; failures < 3; {
			p := schedule.Next(now, status)
			if now, age = p.At, p.At.Sub(schedule.Started); age >= c.from && age < c.until {
				schedule.Passed(p)
				if failures, status = 0, container.Healthy; healthy == 0 {
					healthy = age
				}
			} else if p.Counts {
				failures++
			}
		}
		if healthy != c.healthy || age != c.unhealthy {
			t.Errorf("%s: healthy at %v and unhealthy at %v, want %v and %v", name, healthy, age, c.healthy, c.unhealthy)
		}
	}
}

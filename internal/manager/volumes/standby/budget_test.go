package standby

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

func TestTheLoadsOfANodeFitItsBudgetAndSmallOnesKeepTheirInterval(t *testing.T) {
	r := rand.New(rand.NewPCG(testenv.Seed(t), 0))

	for range 200 {
		small := &load{10 * time.Millisecond, passEvery}
		loads := []*load{small}
		for range r.IntN(30) {
			loads = append(loads, &load{time.Duration(r.Int64N(int64(time.Minute) >> r.IntN(12))), passEvery})
		}

		shareBudget(loads)

		used, isStretched := 0.0, false
		for _, l := range loads {
			used += l.cpu.Seconds() / l.interval.Seconds()
			isStretched = isStretched || l.interval != passEvery
		}
		if used > 0.0501 || isStretched && used < 0.0499 || small.interval != passEvery {
			t.Fatalf("%d loads use %.4f of a core, and the small one runs every %s", len(loads), used, small.interval)
		}
	}
}

func TestATaskIsFrozenForAHundredthOfTheTime(t *testing.T) {
	h := &history{}
	h.noteSnapshot(time.Now(), datacall.Reply{Snapshot: "a", Pause: 900 * time.Millisecond}, nil)
	if got := h.leastInterval(); got != 90*time.Second {
		t.Errorf("after a pause of 0.9 s, the next pass comes after %s", got)
	}

	for attempt := 1; attempt < 100; attempt++ {
		h.noteSnapshot(time.Now(), datacall.Reply{Obstacle: datacall.TooSlow, Pause: 8 * time.Second}, errors.New("too slow"))

		wait, isTold := h.leastInterval(), h.lastingObstacle() != ""
		if wait < 100*time.Second || wait > time.Hour || attempt > 8 && wait != time.Hour || isTold != (attempt >= tooSlow) {
			t.Fatalf("after %d freezes that were too long, it waits %s and says %q", attempt, wait, h.lastingObstacle())
		}
	}
}

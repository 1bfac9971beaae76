package agent

import (
	"fmt"
	"testing"
	"time"
)

// A task that restarts repeatedly keeps its first and last steps. Those of a removed task are kept for a
// while.
func TestTrailIsBounded(t *testing.T) {
	var tr trail
	for i := range 1000 {
		tr.add("a", fmt.Sprint(i), time.Time{})
	}
	got := tr.of("a")
	if len(got) != maxSteps || got[0].What != "0" || got[maxSteps-1].What != "999" {
		t.Errorf("%d steps, from %s to %s", len(got), got[0].What, got[len(got)-1].What)
	}
	tr.end("a")
	if tr.of("a") == nil {
		t.Error("the trail of an ended task was dropped at once")
	}
	for i := range maxEnded {
		id := fmt.Sprint("b", i)
		tr.add(id, "accepted", time.Time{})
		tr.end(id)
	}
	if tr.of("a") != nil || len(tr.steps) != maxEnded {
		t.Errorf("%d trails are kept, want maxEnded without the oldest", len(tr.steps))
	}
}

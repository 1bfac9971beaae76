package jobcmd

import (
	"strings"
	"testing"
	"time"
)

func TestWaitingForARunEndsWithAReason(t *testing.T) {
	earlier := run{Number: 4, State: "failed", Err: "old"}
	pending := run{Number: 5, State: "pending", Err: "no suitable node"}
	retry := func(task string) run { return run{Number: 5, State: "running", Err: "exit 1", Task: task} }
	for _, c := range []struct {
		limited bool
		seen    []run // 20 seconds apart
		want    string
	}{
		{false, []run{earlier, pending, pending, pending}, "has not started: no suitable node"},
		{false, []run{retry("a"), retry("a"), retry("b"), retry("c")}, "has failed 3 times"},
		{true, []run{retry("a"), retry("b"), retry("c"), {Number: 5, State: "failed", Err: "exit 2"}}, "has failed: exit 2"},
		{false, []run{pending, {Number: 6, State: "running"}}, "was stopped"},
	} {
		w, now := runWatch{after: 4, limited: c.limited, failed: map[string]bool{}}, time.Now()
		for i, r := range c.seen {
			_, err := w.next([]run{r, earlier}, now.Add(time.Duration(i)*20*time.Second))
			if last := i == len(c.seen)-1; last != (err != nil) || last && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s, step %d: %v", c.want, i, err)
			}
		}
	}
}

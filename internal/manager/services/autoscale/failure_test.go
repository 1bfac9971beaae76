package autoscale

import (
	"strings"
	"testing"
	"time"
)

func TestWhatKeepsAServiceFromScalingIsRecorded(t *testing.T) {
	w := newWorld(t, 2)
	w.load = 1
	wants := func(after time.Duration, want string) {
		t.Helper()
		w.run(after)
		if got := w.st.View().Service("web").ScaleErr; !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	w.silent = 100
	wants(30*time.Second, "")
	wants(time.Minute, "no node reports")
	w.p = newPlanner()
	wants(interval, "no node reports") // a new leader keeps it
	w.silent = 0
	wants(interval, "")
}

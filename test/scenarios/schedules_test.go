package scenarios

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestSchedules runs a scheduled job while managers are killed, and expects one run for each scheduled time.
// It then tests the job commands.
func TestSchedules(t *testing.T) {
	const schedule, every, count = "* * * * *", time.Minute, 5
	inSwarm(t, "m1 m2 m3", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "service create --no-resolve-image --name tick", "--schedule", schedule, "busybox", "echo", "done it")
		type scheduled struct {
			Schedule string
			Next     time.Time
			Due      time.Time
			Runs     []struct {
				Number  uint64
				Started time.Time
				State   string
			}
		}
		look := func(host string) (j scheduled) {
			t.Helper()
			f.Eventually("the jobs are listed", func() string {
				j = scheduled{}
				return fmt.Sprint(cmp.Or(f.Call(host, "GET", "/skep/jobs/tick", nil, &j), errors.New("")))
			})
			return j
		}
		if j := look("m2"); j.Schedule != schedule || j.Next.IsZero() {
			t.Errorf("%+v", j)
		}
		ran := func(n uint64) {
			t.Helper()
			f.Eventually(fmt.Sprintf("%d runs", n), func() string {
				j := look("m2")
				if len(j.Runs) == 0 || j.Runs[0].Number < n || j.Runs[0].State != "complete" {
					return fmt.Sprintf("%+v", j)
				}
				return ""
			})
		}
		ran(1)
		first := look("m2")
		for n := uint64(2); n <= count; n++ {
			host := f.Leader("m2")
			f.Skep("machine", "kill", host)
			f.Skep("machine", "start", host)
			ran(n)
		}
		last := look("m2")
		runs, times := last.Runs[0].Number-first.Runs[0].Number, uint64(last.Due.Sub(first.Due)/every)
		if runs != times {
			t.Errorf("%d runs in %d times of the schedule", runs, times)
		}

		f.Do("m1", "job pause tick")
		if got := f.Do("m1", "job ls"); !strings.Contains(got, schedule) || !strings.Contains(got, "complete") || !strings.Contains(got, "paused") {
			t.Error(got)
		}
		before := look("m1").Runs[0].Number
		f.Do("m1", "job run -q tick")
		if after := look("m1").Runs[0]; after.Number != before+1 || after.State != "complete" {
			t.Errorf("job run: %+v after run %d", after, before)
		}
		if got := f.Do("m1", "job history tick"); strings.Count(got, "done it") < 2 {
			t.Error(got)
		}
		f.Do("m1", "job resume tick")
		ran(before + 2)
	})
}

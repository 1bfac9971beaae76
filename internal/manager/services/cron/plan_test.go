package cron

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/cronspec"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestLastDueTime(t *testing.T) {
	now := time.Date(2026, 12, 24, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		text        string
		since, late time.Duration
		due, next   time.Duration // before and after now; due 0: none
	}{
		{"@every 24h", 23 * time.Hour, time.Hour, 0, time.Hour},
		{"@every 24h", 24*time.Hour + time.Minute, time.Hour, time.Minute, 24*time.Hour - time.Minute},
		{"* * * * *", 300 * 24 * time.Hour, time.Hour, -1, time.Minute}, // due now
		{"0 9 * * *", 24 * time.Hour, time.Hour, 3 * time.Hour, 21 * time.Hour},
	} {
		times, err := cronspec.Parse(c.text, "")
		if err != nil {
			t.Fatal(err)
		}
		due, next := last(times, now.Add(-c.since), c.late, now)
		want := time.Time{}
		if c.due != 0 {
			want = now.Add(-max(c.due, 0))
		}
		if !due.Equal(want) || !next.Equal(now.Add(c.next)) {
			t.Errorf("%s after %s: due %s, next %s", c.text, c.since, due, next)
		}
	}
}

// TestOneRunADayThroughAYear plans a daily job at a time that daylight saving skips once and doubles once. Two
// leaders plan each step on the same state, and the clock jumps back and forth.
func TestOneRunADayThroughAYear(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	random := rand.New(rand.NewPCG(1, 2))
	st, index := store.New(), uint64(0)
	truth := time.Date(2026, 1, 1, 0, 0, 0, 0, berlin)
	write := func(changes ...store.Change) error {
		index++
		return st.Apply(index, store.Entry{At: truth, Changes: changes})
	}
	spec := &swarm.ServiceSpec{Mode: swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}}
	spec.Name, spec.Labels = "backup", map[string]string{labels.Schedule: "30 2 * * *", labels.Timezone: "Europe/Berlin", labels.ScheduleLate: "6h"}
	if err := write(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format}), store.Services.Create(&cluster.Service{ID: "job", Spec: spec})); err != nil {
		t.Fatal(err)
	}
	runs, skew := map[int]int{}, time.Duration(0)
	for ; truth.Year() == 2026; truth = truth.Add(time.Duration(1+random.IntN(120)) * time.Minute) {
		if random.IntN(10) == 0 {
			skew = time.Duration(random.IntN(180)-90) * time.Minute
		}
		v := st.View()
		for _, now := range []time.Time{truth.Add(skew), truth} {
			todo, _ := Plan(now, v, nil)
			for _, group := range todo {
				if err := write(group...); err != nil && !errors.Is(err, errs.ErrStale) {
					t.Fatal(err)
				}
			}
		}
		runs[truth.YearDay()] += int(st.View().Service("job").JobIteration - v.Service("job").JobIteration)
	}
	for day := 1; day <= 365; day++ {
		if runs[day] != 1 {
			t.Errorf("%d runs on day %d, want 1", runs[day], day)
		}
	}
}

func TestTimesWithoutALeaderAreRecordedAsSkipped(t *testing.T) {
	st, since := store.New(), time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	spec := &swarm.ServiceSpec{Mode: swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}}
	spec.Name, spec.Labels = "backup", map[string]string{labels.Schedule: "*/10 * * * *"}
	write := func(changes ...store.Change) {
		if err := st.Apply(st.View().Index()+1, store.Entry{At: since, Changes: changes}); err != nil {
			t.Fatal(err)
		}
	}
	pass := func(after time.Duration) *cluster.Service {
		todo, _ := Plan(since.Add(after), st.View(), nil)
		for _, group := range todo {
			write(group...)
		}
		return st.View().Service("job")
	}
	write(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format}),
		store.Services.Create(&cluster.Service{ID: "job", Spec: spec}))
	before := pass(0).JobIteration
	s := pass(35 * time.Minute)
	want := cluster.Skip{At: since.Add(10 * time.Minute), Reason: "the swarm had no leader in time, nor for the later times before 2026-01-01T00:30:00Z"}
	if len(s.Scheduled.Skips) != 1 || s.Scheduled.Skips[0] != want || s.JobIteration == before {
		t.Errorf("skips = %v, iteration %v; want %v and a run", s.Scheduled.Skips, s.JobIteration, want)
	}
}

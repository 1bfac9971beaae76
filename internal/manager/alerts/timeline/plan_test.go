package timeline

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/skepapi"
)

// recorder is a leader that keeps the timeline.
type recorder struct {
	*volumetest.Swarm
	*planner
	reason string // of all problems
}

func record(t *testing.T, play func(*recorder)) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{Swarm: volumetest.New(t, "a")}
		r.elect()
		play(r)
	})
}

func (r *recorder) elect() {
	r.planner = &planner{began: time.Now(), leader: "a", newID: r.NewID, seen: map[string]bool{}}
}

// pass lets services of a stack have a problem for a time.
func (r *recorder) pass(d time.Duration, stack string, services ...string) {
	var found []problems.Found
	for _, s := range services {
		p := cluster.Problem{Kind: "replicas", ServiceID: s, Stack: stack, Title: s, Reason: r.reason, Since: time.Now()}
		found = append(found, problems.Found{ProblemStatus: skepapi.ProblemStatus{Problem: p}})
	}
	r.Settle(3, func() (reconcile.Todo, time.Time) { return r.plan(time.Now(), r.View(), found), time.Time{} })
	time.Sleep(d)
}

func (r *recorder) entries(title string) []cluster.Happening {
	return slices.DeleteFunc(List(r.View(), skepapi.TimelineQuery{}), func(h cluster.Happening) bool { return h.Title != title })
}

func TestACrashLoopOfAMonthPushesNothingOut(t *testing.T) {
	for pause, want := range map[time.Duration]int{5 * time.Minute: 5, time.Hour: maxOfSubject} {
		record(t, func(r *recorder) {
			r.pass(time.Second, "shop", "db")
			for start := time.Now(); time.Since(start) < 29*24*time.Hour; {
				r.pass(pause, "shop", "web")
				r.pass(pause, "shop")
			}
			if web, db := r.entries("web"), r.entries("db"); len(web) != want || len(db) != 1 || db[0].Ended.Sub(db[0].Time) != time.Second {
				t.Errorf("with pauses of %v, the loop has %d entries, and the other problem %+v", pause, len(web), db)
			}
			r.pass(2*24*time.Hour, "shop")
			if r.pass(0, "shop"); len(r.entries("db")) > 0 {
				t.Error("an entry outlasts 30 days")
			}
		})
	}
}

func TestOneStackPushesOutOnlyItsOwnEntries(t *testing.T) {
	record(t, func(r *recorder) {
		r.pass(time.Second, "shop", "db")
		var many []string
		for i := range maxEntries + 10 {
			many = append(many, fmt.Sprint(i))
		}
		r.pass(time.Second, "noisy", many...)
		r.pass(time.Second, "noisy")
		r.pass(0, "noisy", "one more")
		if n := len(store.Timeline.List(r.View())); n != maxEntries || len(r.entries("db")) != 1 {
			t.Errorf("%d entries, and of the other stack %v", n, r.entries("db"))
		}
	})
}

func TestANewLeaderContinuesAProblem(t *testing.T) {
	record(t, func(r *recorder) {
		r.pass(time.Hour, "shop", "web", "db")
		r.elect()
		r.pass(time.Minute, "shop")
		r.pass(time.Minute, "shop", "web")
		r.pass(0, "shop", "web")
		web, db := r.entries("web"), r.entries("db")
		if len(web) != 1 || !web[0].Ended.IsZero() || web[0].Returns > 0 || len(db) != 1 || !db[0].Ended.Equal(r.began) {
			t.Errorf("got %+v and %+v", web, db)
		}
	})
}

func TestOutagesThatFollowEachOtherHaveTheirOwnEntries(t *testing.T) {
	record(t, func(r *recorder) {
		want := []time.Duration{70 * time.Second, 65 * time.Second, 10 * time.Second, time.Minute}
		for _, outage := range want {
			r.pass(outage, "shop", "web")
			r.pass(3*time.Minute, "shop")
		}

		var got []time.Duration
		for _, h := range r.entries("web") {
			got = append(got, h.Ended.Sub(h.Time))
		}
		if !slices.Equal(got, want) {
			t.Errorf("the entries last %v, want %v", got, want)
		}
	})
}

func TestAProblemThatKeepsReturningSharesAnEntryUntilItsReasonChanges(t *testing.T) {
	record(t, func(r *recorder) {
		reasons := slices.Repeat([]string{"30% of its requests fail"}, 5)
		for _, r.reason = range append(reasons, "100% of its requests fail", "its page redirects in a loop") {
			r.pass(2*time.Minute, "shop", "web")
			r.pass(time.Minute, "shop")
		}

		if web := r.entries("web"); len(web) != 6 || web[4].Returns != 1 || web[5].Detail != r.reason {
			t.Errorf("got %+v", web)
		}
	})
}

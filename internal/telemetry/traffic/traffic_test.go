package traffic

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestRateIsTheSumOfAllNodes(t *testing.T) {
	var m Meter
	now := time.Unix(1000, 0)
	m.Add(now, "a", Load{"web", 100_000}) // from a long time without a leader
	for i := range 20 {
		now = now.Add(time.Second)
		m.Add(now, "a", Load{"web", 30})
		m.Add(now.Add(time.Duration(i%3)*20*time.Millisecond), "b", Load{"web", 70})
		if rate := m.Use(now.Add(500*time.Millisecond), "web").Rate; rate > 102 || i > 4 && math.Abs(rate-100) > 2 {
			t.Errorf("after %d seconds the rate is %.1f, want 100", i+1, rate)
		}
	}
	m.Add(now.Add(time.Minute), "a", Load{Service: "web"})
	if u := m.Use(now.Add(time.Minute), "web"); u.Rate != 0 || !u.Last.Equal(now.Add(time.Minute)) {
		t.Errorf("with only an open connection: %+v", u)
	}
}

func TestLargeReportIsSentInParts(t *testing.T) {
	n := NewNode()
	for i := range maxReported + 1 {
		n.Add(Load{strconv.Itoa(i), 1})
	}
	for _, want := range []int{maxReported, 1} {
		<-n.Changed()
		if got := len(n.Take().Load); got != want {
			t.Errorf("%d services, want %d", got, want)
		}
	}
}

func TestOnlyTasksOfSampledServicesAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, began, reads := NewNode(), time.Now(), 0
		started := map[string]time.Time{"old": began.Add(-time.Hour)}
		go n.Sample(t.Context(), func([]string) (all []Counters) {
			reads++
			for _, id := range slices.Sorted(maps.Keys(started)) {
				all = append(all, Counters{id, started[id], time.Since(started[id]) / 2, 7})
			}
			return all
		})
		after := func(d time.Duration, want ...TaskUse) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if got := n.Take().Tasks; !slices.Equal(got, want) {
				t.Errorf("after %v: %v, want %v", time.Since(began), got, want)
			}
		}
		if after(time.Minute); reads > 0 {
			t.Errorf("%d readings without a service", reads)
		}
		n.SetSampled([]string{"web"})
		old, young := TaskUse{"old", 0.5, 7, false}, TaskUse{"young", 0.5, 7, true}
		after(averagedIntervals*sampleInterval, old)
		after(0)
		n.mu.Lock() // orders the write before the next reading
		started["young"] = time.Now()
		n.mu.Unlock()
		after(averagedIntervals*sampleInterval, old)
		after(sampleInterval, old, young)
		n.SetSampled(nil)
		after(time.Minute)
	})
}

func TestValuesOfTasksExpire(t *testing.T) {
	var m Meter
	now := time.Unix(1000, 0)
	m.SetTasks(now, "a", []TaskUse{{Task: "valid", CPU: 1}, {Task: "invalid", CPU: math.NaN()}})
	known := func(node, task string) bool { _, is := m.Task(node, task); return is }
	if m.Expire(now.Add(window)); !known("a", "valid") || known("a", "invalid") || known("b", "valid") {
		t.Errorf("%+v, want only the valid task, on its node", m.tasks)
	}
	if m.Expire(now.Add(2 * window)); known("a", "valid") {
		t.Error("the value of a silent node is kept")
	}
}

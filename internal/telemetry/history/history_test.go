package history

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestNumbersAreExactToHalfAPerMille(t *testing.T) {
	last := number(0)
	for v := uint64(0); v < 1<<61; v += max(1, v/1000) {
		n := compact(v)
		got, known := n.value()
		if !known || math.Abs(float64(got)-float64(v)) > float64(v)/2000 {
			t.Fatalf("%d became %d", v, got)
		}
		if n < last {
			t.Fatalf("encoding is not monotonic at %d", v)
		}
		last = n
	}
	if v, known := compact(math.MaxUint64).value(); !known || v < 1<<61 {
		t.Errorf("the greatest value became %d", v)
	}
}

// TestRing compares a ring with a list of all values, over gaps, minutes that are filled in later and a
// new start after more than an hour.
func TestRing(t *testing.T) {
	for seed := range uint64(200) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		r, all, at := &ring{}, map[int64]Values{}, int64(1e8)+rnd.Int64N(100)
		for range 600 {
			at += 1 + rnd.Int64N(2)*rnd.Int64N(2)*rnd.Int64N(30)
			if rnd.IntN(200) == 0 {
				at += hour + rnd.Int64N(hour)
			}
			v := Values{compact(rnd.Uint64N(1000)), compact(uint64(at)), 0, 1}
			all[at] = v
			r.set(at, v)
		}
		for i := at - 2*hour; i < at+10; i++ {
			got := r.at(i)
			if i > at-recent && got != all[i] {
				t.Fatalf("seed %d: interval %d before the last is %v, want %v", seed, at-i, got, all[i])
			}
			if (i <= at-hour || i > at) && got != (Values{}) {
				t.Fatalf("seed %d: interval %d before the last is %v", seed, at-i, got)
			}
			if i <= at-recent && i > at-hour {
				var known []Values
				for j := i - i%perMinute; j < i-i%perMinute+perMinute; j++ {
					known = append(known, all[j])
				}
				if want := mean(known); got != want {
					t.Fatalf("seed %d: the minute of interval %d before the last is %v, want %v", seed, at-i, got, want)
				}
			}
		}
	}
}

// host is a host whose containers use half a core each and send 1000 bytes a second.
func host(containers ...string) func() []Counters {
	start := time.Now()
	return func() []Counters {
		up := time.Since(start)
		all := []Counters{{CPU: up, Memory: 1 << 30}}
		for _, id := range containers {
			task, _ := strings.CutPrefix(id, "c-")
			all = append(all, Counters{Container: id, Task: task, CPU: up / 2, Memory: 5 << 20, Sent: uint64(1000 * up.Seconds())})
		}
		return all
	}
}

func tasksOf(service string) func(string) *cluster.Task {
	return func(id string) *cluster.Task { return &cluster.Task{ID: id, ServiceID: service, Slot: 1} }
}

func known(s skepapi.Series) (n int) {
	for _, v := range s {
		if v == v {
			n++
		}
	}
	return n
}

// TestALaterLeaderLearnsTheLastHour checks that a leader that takes over after half an hour returns the same
// values as the previous one.
func TestALaterLeaderLearnsTheLastHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRecorder(host("c-t1"))
		go r.Run(t.Context())
		first, second := NewSwarm(), NewSwarm()
		var toFirst, toSecond Reported
		beat := func(s *Swarm, to *Reported) { s.Add(time.Now(), "n1", r.Report(to, time.Now()), tasksOf("web")) }
		for range 400 {
			time.Sleep(5 * time.Second)
			beat(first, &toFirst)
		}
		for range 30 {
			time.Sleep(5 * time.Second)
			beat(first, &toFirst)
			beat(second, &toSecond)
		}
		q := skepapi.UsageQuery{Services: []string{"web"}, Nodes: []string{"n1"}}
		a, b := first.Usage(time.Now(), 6*time.Second, q), second.Usage(time.Now(), 6*time.Second, q)
		if len(a.Tasks) != 1 || len(a.Nodes) != 1 || a.Step != 10 || len(a.Tasks[0].CPU) != 360 {
			t.Fatalf("%+v", a)
		}
		if n := known(a.Tasks[0].CPU); n < 210 || n > 216 {
			t.Errorf("%d values are known after 36 minutes", n)
		}
		if x, y := fmt.Sprint(a), fmt.Sprint(b); x != y {
			t.Errorf("the second leader has other values:\n%s\n%s", x, y)
		}
		cpu, _ := a.Tasks[0].CPU.Last()
		memory, _ := a.Tasks[0].Memory.Last()
		sent, _ := a.Tasks[0].Sent.Last()
		if math.Abs(cpu-.5) > .001 || memory != 5<<20 || math.Abs(sent-1000) > 1 {
			t.Errorf("%f cores, %f bytes, %f bytes a second", cpu, memory, sent)
		}
		last := second.Usage(time.Now(), 6*time.Second, skepapi.UsageQuery{})
		if len(last.Tasks) != 1 || len(last.Tasks[0].CPU) != 1 || len(last.Nodes) != 1 {
			t.Errorf("the last values are %+v", last)
		}
	})
}

// TestRingsAreLimited: ended tasks make room for new ones, and tasks without a ring have their latest
// values.
func TestRingsAreLimited(t *testing.T) {
	table := newTable(16)
	at := int64(1e8)
	v := Values{7, 7, 7, 7}
	for i := range 20 {
		table.get(fmt.Sprint("old", i), owner{}, at).set(at, v)
	}
	if table.rings != 16 || table.byID["old19"].ring != nil || table.byID["old19"].latest != v {
		t.Fatalf("%d rings, %+v", table.rings, table.byID["old19"])
	}
	at += 3 * perMinute
	for i := range 10 {
		table.get(fmt.Sprint("new", i), owner{}, at).set(at, v)
	}
	for i := range 10 {
		at += perMinute
		table.get(fmt.Sprint("new", i), owner{}, at).set(at, v)
	}
	rings := 0
	for _, s := range table.byID {
		if s.ring != nil {
			rings++
		}
	}
	if rings != table.rings || rings > 16 || table.byID["new9"].ring == nil {
		t.Errorf("%d rings, %d counted", rings, table.rings)
	}
	table.get("last", owner{}, at+2*hour)
	if len(table.byID) != 1 {
		t.Errorf("%d series are left after two hours", len(table.byID))
	}
}

func TestManyTasksHaveAValueAMinute(t *testing.T) {
	s, now := NewSwarm(), time.Now()
	for i := range 1000 {
		at := now.Add(time.Duration(i/200-10) * Interval)
		s.Add(now, "n1", []Part{{Task: fmt.Sprint(i), First: intervalOf(at), Values: Values{8, 8, 8, 8}.appendTo(nil)}}, tasksOf("web"))
	}
	u := s.Usage(now, time.Second, skepapi.UsageQuery{Services: []string{"web"}})
	if u.Step != 60 || len(u.Tasks) != 1000 || len(u.Tasks[0].CPU) != 60 || known(u.Tasks[0].CPU) != 1 {
		t.Errorf("%d tasks, %d s, %v", len(u.Tasks), u.Step, u.Tasks[0])
	}
}

// TestInvalidReportsAreIgnored checks that a node cannot store values for the future or for unknown tasks, or
// of arbitrary length.
func TestInvalidReportsAreIgnored(t *testing.T) {
	s, now := NewSwarm(), time.Now()
	at := intervalOf(now)
	v := Values{9, 9, 9, 9}.appendTo(nil)
	s.Add(now, "n1", []Part{
		{First: at + 5, Values: v}, {First: at - 2*hour, Values: v}, {First: -1 << 63, Values: v}, {First: 1<<63 - 1, Values: v},
		{First: 1<<63 - 1, Values: v, Minutes: true}, {First: at, Values: v[:3]}, {First: at, Values: nil}, {Task: "gone", First: at, Values: v},
	}, func(string) *cluster.Task { return nil })
	u := s.Usage(now, 0, skepapi.UsageQuery{Nodes: []string{"n1"}})
	if len(u.Tasks) != 0 || known(u.Nodes[0].CPU) != 0 {
		t.Errorf("%+v", u)
	}
}

func TestRestartsOfTheLastHour(t *testing.T) {
	s, now := NewSwarm(), time.Now()
	old, current := &cluster.Task{ID: "old", ServiceID: "web", Slot: 1}, &cluster.Task{ID: "new", ServiceID: "web", Slot: 1}
	for _, minutes := range []int{70, 50, 50, 10, 0} {
		s.Ended(now, now.Add(-time.Duration(minutes)*time.Minute), old)
	}
	s.Add(now, "n1", []Part{{Task: "new", First: intervalOf(now) - 1, Values: Values{1}.appendTo(nil)}}, func(string) *cluster.Task { return current })
	for _, c := range []struct {
		after time.Duration
		want  int
	}{{0, 4}, {20 * time.Minute, 2}, {3 * time.Hour, 0}} {
		u := s.Usage(now.Add(c.after), 0, skepapi.UsageQuery{Tasks: []string{"new"}})
		if len(u.Tasks) != 1 || u.Tasks[0].Restarts != c.want {
			t.Errorf("after %v: %+v, want %d restarts", c.after, u.Tasks, c.want)
		}
	}
}

func TestHostWithoutASwarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRecorder(host("c-1", "c-2"))
		go r.Run(t.Context())
		time.Sleep(time.Minute)
		synctest.Wait()
		u, err := r.Usage("h", skepapi.UsageQuery{})
		if err != nil || len(u.Nodes) != 1 || u.Nodes[0].ID != "h" || len(u.Containers) != 2 {
			t.Errorf("%+v, %v", u, err)
		}
		u, err = r.Usage("h", skepapi.UsageQuery{Containers: []string{"c-2"}})
		if err != nil || len(u.Containers) != 1 || known(u.Containers[0].Memory) != 6 || known(u.Containers[0].CPU) != 5 {
			t.Errorf("%+v, %v", u, err)
		}
		for _, q := range []skepapi.UsageQuery{{Containers: []string{"c-"}}, {Containers: []string{"x"}}, {Nodes: []string{"other"}}} {
			if _, err := r.Usage("h", q); err == nil {
				t.Errorf("query %+v succeeded, want an error", q)
			}
		}
	})
}

func TestUnknownValuesAreNull(t *testing.T) {
	in := skepapi.Series{float32(math.NaN()), 0.25, 5 << 20}
	b, err := json.Marshal(in)
	if err != nil || string(b) != "[null,0.25,5.243e+06]" {
		t.Fatalf("%s, %v", b, err)
	}
	var out skepapi.Series
	if err := json.Unmarshal(b, &out); err != nil || out[0] == out[0] || !slices.Equal(out[1:], []float32{0.25, 5243000}) {
		t.Errorf("%v, %v", out, err)
	}
}

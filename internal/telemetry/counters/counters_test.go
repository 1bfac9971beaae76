package counters

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDurationsAreCountedInBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Set{}
		for _, d := range []time.Duration{0, 5 * time.Millisecond, 6 * time.Millisecond, time.Minute} {
			began := time.Now()
			time.Sleep(d)
			s.Observe(Containers, "start", began)
		}
		s.Observe(Containers, "create", time.Now())
		all := s.Times(Containers)
		if len(all) != 2 || all[0].Action != "start" || all[1].Count != 1 {
			t.Fatalf("%+v", all)
		}
		got := all[0]
		if got.Count != 4 || got.Buckets[0] != 2 || got.Buckets[1] != 1 || got.Buckets[len(Bounds)-1] != 0 || got.Sum < 60.01 || got.Sum > 60.012 {
			t.Errorf("%+v", got)
		}
	})
	var none *Set
	none.Observe(Images, "pull", time.Now())
	none.Inc(HealthChecks)
	if none.Times(Images) != nil || none.Events(HealthChecks) != 0 {
		t.Error("a nil Set has counted something")
	}
}

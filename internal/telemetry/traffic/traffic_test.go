package traffic

import (
	"math"
	"strconv"
	"testing"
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

package revisions

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways"
)

// simulate returns after how long a watch of five minutes rolls a deploy back, or 0. Before the deploy 0.5 % of the requests
// fail, and after it the share failing. At all times, bursts come twice an hour, last 20 seconds on average, and fail
// 20 to 100 % of the requests.
func simulate(r *rand.Rand, perSecond, failing float64) time.Duration {
	const hour, step = 3600, 30
	var history gateways.Site // of the hour before
	periods := make([]cluster.RequestCounts, 10)
	var site gateways.Site
	var looked, problemSince, lasted time.Time // lasted is when a new problem had lasted for problemTime
	clock := func(seconds float64) time.Time { return time.Unix(int64(seconds), 0) }
	nextBurst, burstEnd, burstShare := r.ExpFloat64()*1800, 0.0, 0.0
	for at := 0.0; at < hour+10*step; at += r.ExpFloat64() / perSecond {
		if at >= nextBurst {
			nextBurst, burstEnd, burstShare = nextBurst+r.ExpFloat64()*1800, nextBurst+r.ExpFloat64()*20, 0.2+0.8*r.Float64()
		}
		share := 0.005
		if at >= hour {
			share = failing
		}
		if at < burstEnd {
			share = max(share, burstShare)
		}
		request := cluster.RequestCounts{Requests: 1}
		if r.Float64() < share {
			request.Failed++
		}
		if at < hour {
			history.Add(clock(at), request)
			continue
		}
		periods[int(at-hour)/step].Add(request)
		if site.Add(clock(at), request); clock(at).Sub(looked) < reportEvery {
			continue
		}
		looked = clock(at)
		if _, fails := site.Failing(looked); !fails {
			problemSince = time.Time{}
		} else if problemSince = cmp.Or(problemSince, looked); looked.Sub(problemSince) >= problemTime {
			lasted = cmp.Or(lasted, looked)
		}
	}
	before := history.Baseline(clock(hour))
	for n := range len(periods) + 1 {
		if worse(before, periods[:n]) {
			return time.Duration(n) * step * time.Second
		}
	}
	if !lasted.IsZero() {
		return lasted.Sub(clock(hour))
	}
	return 0
}

func TestBurstsRarelyUndoAGoodDeploy(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct{ perSecond, failing, least, most float64 }{
		{0.1, 0.005, 0, 0.0099}, {0.1, 0.2, 0, 1}, {0.1, 1, 0.99, 1},
		{1, 0.005, 0, 0.0099}, {1, 0.05, 0, 1}, {1, 0.2, 0.95, 1}, {1, 1, 1, 1},
		{10, 0.005, 0, 0.0099}, {10, 0.05, 0.7, 1}, {10, 0.2, 0.99, 1},
	} {
		deploys := 200
		if c.most < 1 {
			deploys = 2000
		}
		var times []time.Duration
		for range deploys {
			if after := simulate(r, c.perSecond, c.failing); after > 0 {
				times = append(times, after)
			}
		}
		slices.Sort(times)
		share := float64(len(times)) / float64(deploys)
		t.Logf("%v requests/s, %v %% fail: %.2f %% rolled back, median %v", c.perSecond, 100*c.failing, 100*share, append(times, 0)[len(times)/2])
		if share < c.least || share > c.most {
			t.Errorf("want a share between %v and %v", c.least, c.most)
		}
	}
}

func TestAVersionThatAlwaysFailsIsWorseThanOneThatOftenDoes(t *testing.T) {
	before := cluster.RequestCounts{Requests: 1000, Failed: 550}
	for failed, want := range map[uint64]bool{60: false, 100: true} {
		periods := slices.Repeat([]cluster.RequestCounts{{Requests: 100, Failed: failed}}, 10)
		if got := worse(before, periods); got != want {
			t.Errorf("%d %% fail: worse = %t, want %t", failed, got, want)
		}
	}
}

func TestFishersTestIsExact(t *testing.T) {
	if p := fisher(cluster.RequestCounts{Requests: 4, Failed: 1}, cluster.RequestCounts{Requests: 4, Failed: 3}); math.Abs(p-17.0/70) > 1e-9 {
		t.Errorf("p = %v, want 17/70", p)
	}
}

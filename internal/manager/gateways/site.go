package gateways

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Site is the history of the answers of one service. The zero value has none.
type Site struct {
	samples  []sample // the oldest first
	lastGood time.Time
	excused  time.Time // failures until then have a cause that is gone
	// pageRecovered is when a broken page last worked again.
	pageRecovered time.Time
	// The last series of doubtful failures, and whether the site had steady good answers until it began.
	firstDoubt, lastDoubt time.Time
	wasSteady             bool
}

// sample is the sum of the reports that arrived within sampleTime after at.
type sample struct {
	at time.Time
	cluster.RequestCounts
}

func (x sample) hasGood() bool { return x.Failed < x.Requests }

const (
	sampleTime = 5 * time.Second
	// A site is judged by the windowTime up to its last failure, or by windowRequests if it had fewer in that time.
	windowTime     = 30 * time.Second
	windowRequests = 20
	// It fails with minFailures that are failingPercent of these, or with no good answer in deadSamples.
	minFailures, failingPercent, deadSamples = 5, 20, 3
	// reportTime is the time in which every gateway with requests has reported.
	reportTime = 16 * time.Second
	// Good answers are steady if steadySamples in steadyTime have some.
	steadySamples, steadyTime = 6, 2 * time.Minute
)

// Add records the report of a gateway.
func (s *Site) Add(now time.Time, counts cluster.RequestCounts) {
	if counts.Requests == 0 {
		return
	}
	if n := len(s.samples); n == 0 || now.Sub(s.samples[n-1].at).Abs() >= sampleTime {
		for len(s.samples) > windowRequests && now.Sub(s.samples[0].at).Abs() > skepapi.RequestHistory {
			s.samples = s.samples[1:]
		}
		s.samples = append(s.samples, sample{at: now})
	}
	s.samples[len(s.samples)-1].Add(counts)
	if counts.Failed < counts.Requests {
		s.lastGood = now
	}
}

// addDoubtful records failures that one client may have provoked. They count if they have taken the place of steady good
// answers, as when all visitors come through one proxy. If the site has no history, workedBefore stands for it.
func (s *Site) addDoubtful(now time.Time, n uint64, workedBefore bool) {
	if now.Sub(s.lastDoubt) > steadyTime {
		good := 0
		for _, x := range s.samples {
			if x.hasGood() && now.Sub(x.at) <= steadyTime {
				good++
			}
		}
		s.firstDoubt, s.wasSteady = now, good >= steadySamples || len(s.samples) == 0 && workedBefore
	}
	// During an update, the old tasks give good answers for a while.
	if s.lastDoubt = now; s.wasSteady && s.lastGood.Sub(s.firstDoubt) < time.Minute && now.Sub(s.lastGood) >= windowTime {
		s.Add(now, cluster.RequestCounts{Requests: n, Failed: n})
	}
}

// Counts adds up the reports that arrived after from, and not after to.
func (s *Site) Counts(from, to time.Time) (sum cluster.RequestCounts) {
	for _, x := range s.samples {
		if x.at.After(from) && !x.at.After(to) {
			sum.Add(x.RequestCounts)
		}
	}
	return sum
}

// Failing reports whether the site fails, and by which requests. Only good answers end that, unless all failures came at
// one moment.
func (s *Site) Failing(now time.Time) (window cluster.RequestCounts, failing bool) {
	samples, goodSince := s.samples, uint64(0)
	for ; len(samples) > 0 && samples[len(samples)-1].Failed == 0; samples = samples[:len(samples)-1] {
		goodSince += samples[len(samples)-1].Requests
	}
	if len(samples) == 0 || samples[len(samples)-1].at.Before(s.excused) {
		return window, false
	}
	last, repeated := samples[len(samples)-1], false
	for _, x := range slices.Backward(samples) {
		if window.Requests >= windowRequests && last.at.Sub(x.at) >= windowTime || x.at.Before(s.excused) {
			break
		}
		repeated = repeated || window.Failed > 0 && x.Failed > 0
		window.Add(x.RequestCounts)
	}
	recovered := goodSince*last.Failed >= 2*last.Requests // at the last rate, two of them would have failed
	if now.Sub(last.at) > reportTime && (recovered || !repeated) {
		return window, false
	}
	dead := len(samples) >= deadSamples && !slices.ContainsFunc(samples[len(samples)-deadSamples:], sample.hasGood)
	return window, dead || window.Failed >= minFailures && 100*window.Failed >= failingPercent*window.Requests
}

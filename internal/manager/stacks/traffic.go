package stacks

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	reportEvery = 10 * time.Second // of gateways
	minFailures = 5
	minRequests = 20 // before and after a deploy, for it to count as judged
	// A burst of errors may fill burstPeriods periods. Each is a tenth of the watch, and at least reportEvery.
	burstPeriods = 3
)

// Counts returns the requests that gateways reported for a service in a period; see gateways.API.Counts.
type Counts func(serviceID string, from, to time.Time) cluster.RequestCounts

// watch has the times of the comparison of a deploy's requests.
type watch struct {
	start time.Time
	from  time.Time // start, or the last time at which a node was failing
}

// checkTraffic ends a deploy that serves, once the watches of its services are over or one has found it worse.
func (j *judge) checkTraffic(x *record) {
	w := &j.watch
	if w.start.IsZero() {
		w.start, w.from = x.now, x.now
	}
	if x.Open.Before != nil && j.nodeFails(x) {
		w.from = x.now
	}
	var results, pending []string
	for _, name := range x.Open.Services {
		s, before := x.service(name), x.Open.Before[name].Baseline
		length := s.Options().UpdateWatch
		if length == 0 || x.Open.Before == nil {
			continue
		}
		end := w.start.Add(length)
		periods := j.Counts.periods(s.ID, w.from, min(x.now.Sub(w.from), end.Sub(w.from)), length)
		after := sum(periods)
		numbers := fmt.Sprintf("%d of %d requests failed after the deploy, and %d of %d in the hour before",
			after.Failed, after.Requests, before.Failed, before.Requests)
		switch {
		case worse(before, periods):
			j.fail(x, "service "+name+": "+numbers, "", "", x.objection())
			return
		case before.Requests == 0:
			results = append(results, "service "+name+" was not judged: it had no requests before the deploy")
		case x.now.Before(end):
			pending = append(pending, "the requests of service "+name+" are watched for "+s.Spec.Labels[labels.UpdateWatch])
		case w.from.Sub(w.start) > length/4:
			results = append(results, "service "+name+" was not judged: a node was failing")
		case min(before.Requests, after.Requests) < minRequests:
			results = append(results, "service "+name+" was not judged, for too little traffic: "+numbers)
		default:
			results = append(results, "service "+name+" passed its watch: "+numbers)
		}
	}
	if len(pending) > 0 {
		x.set(cluster.OutcomeWatching, strings.Join(pending, "\n"))
	} else {
		x.set(cluster.OutcomeServed, strings.Join(results, "\n"))
	}
}

// periods returns the requests of each complete period within elapsed after from, for a watch of a length.
func (c Counts) periods(serviceID string, from time.Time, elapsed, length time.Duration) (all []cluster.RequestCounts) {
	step := max(length/10, reportEvery)
	for end := step; end <= elapsed; end += step {
		all = append(all, c(serviceID, from.Add(end-step), from.Add(end)))
	}
	return all
}

// worse reports whether clearly more requests fail in the periods after a deploy than before it. Errors come in bursts,
// which Fisher's test takes for strong evidence. So the rise must also show without the worst periods.
func worse(before cluster.RequestCounts, periods []cluster.RequestCounts) bool {
	if before.Requests == 0 || len(periods) <= burstPeriods {
		return false
	}
	exceeds := func(after cluster.RequestCounts, p float64) bool {
		return rate(after) > 2*rate(before)+0.01 && fisher(before, after) < p
	}
	sorted := slices.SortedFunc(slices.Values(periods), func(a, b cluster.RequestCounts) int { return cmp.Compare(rate(b), rate(a)) })
	return sum(periods).Failed >= minFailures && exceeds(sum(periods), 0.001) && exceeds(sum(sorted[burstPeriods:]), 0.02)
}

func rate(c cluster.RequestCounts) float64 { return float64(c.Failed) / float64(max(c.Requests, 1)) }

func sum(periods []cluster.RequestCounts) (total cluster.RequestCounts) {
	for _, p := range periods {
		total.Add(p)
	}
	return total
}

// fisher returns the probability that after has so many of all failures by chance: Fisher's exact test, one-sided.
// The rate of after must be the higher one.
func fisher(before, after cluster.RequestCounts) (p float64) {
	logFactorial := func(n uint64) float64 {
		x, _ := math.Lgamma(float64(n) + 1)
		return x
	}
	logChoose := func(n, k uint64) float64 { return logFactorial(n) - logFactorial(k) - logFactorial(n-k) }
	failed := before.Failed + after.Failed
	for k := after.Failed; k <= min(failed, after.Requests, after.Failed+200); k++ { // later terms are too small to count
		p += math.Exp(logChoose(after.Requests, k) + logChoose(before.Requests, failed-k) - logChoose(before.Requests+after.Requests, failed))
	}
	return p
}

package revisions

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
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

// declineOf says how the answers after a deploy are worse than before although they are no errors, or returns "". visited
// means that the site has a GoodVisit, so that visits and not these counts decide whether its pages are lost.
func declineOf(before cluster.RequestCounts, periods []cluster.RequestCounts, visited bool) string {
	after := sum(periods)
	if !visited && len(periods) > burstPeriods && before.Served >= minRequests && after.Served == 0 && after.Lost >= minRequests {
		return fmt.Sprintf("none of %d requests got a page after the deploy, and %d of %d in the hour before", after.Requests, before.Served, before.Requests)
	}
	slowness := func(c cluster.RequestCounts) cluster.RequestCounts { // counts slow answers as Failed, for rate and worse
		return cluster.RequestCounts{Requests: c.Requests - c.Failed, Failed: c.Slow}
	}
	slow := mapCounts(periods, slowness)
	// Long polls are always slow, and their share rises when other traffic falls. So a rise counts only if it is from under
	// a tenth of the answers to more than half.
	if rate(slowness(after)) > 0.5 && rate(slowness(before)) < 0.1 && before.Served > 0 && worse(slowness(before), slow) {
		return fmt.Sprintf("%d of %d answers took five seconds or more after the deploy, and %d of %d in the hour before",
			after.Slow, after.Requests-after.Failed, before.Slow, before.Requests-before.Failed)
	}
	return ""
}

// withDoubtful counts the errors that too few clients have got as Failed.
func withDoubtful(c cluster.RequestCounts) cluster.RequestCounts {
	return cluster.RequestCounts{Requests: c.Requests + c.Doubtful, Failed: c.Failed + c.Doubtful}
}

func mapCounts(periods []cluster.RequestCounts, f func(cluster.RequestCounts) cluster.RequestCounts) (out []cluster.RequestCounts) {
	for _, p := range periods {
		out = append(out, f(p))
	}

	return out
}

// compare says how many requests have failed after a deploy and before it.
func compare(before, after cluster.RequestCounts) string {
	return fmt.Sprintf("%d of %d requests failed after the deploy, and %d of %d in the hour before",
		after.Failed, after.Requests, before.Failed, before.Requests)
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
		return rises(before, after) && fisher(before, after) < p
	}
	sorted := slices.SortedFunc(slices.Values(periods), func(a, b cluster.RequestCounts) int { return cmp.Compare(rate(b), rate(a)) })
	return sum(periods).Failed >= minFailures && exceeds(sum(periods), 0.001) && exceeds(sum(sorted[burstPeriods:]), 0.02)
}

// rises reports whether the share of failed requests exceeds twice the former share by more than one percentage point.
// If so many failed before that their share cannot double, it is enough that the share of good answers is halved.
func rises(before, after cluster.RequestCounts) bool {
	return rate(after) > min(2*rate(before)+0.01, (1+rate(before))/2)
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

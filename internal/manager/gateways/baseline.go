package gateways

import (
	"math"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	// maxOutages is how many outages a baseline skips. Further ones are the site's usual behaviour.
	maxOutages = 5
	// outageEvidence is the value of the G-test from which bad answers are too close together for chance. That of one
	// given stretch exceeds it in less than one of 100,000 cases.
	outageEvidence = 20
)

// share is a number of bad answers among all.
type share struct{ bad, all float64 }

func (s share) rate() float64 { return s.bad / max(s.all, 1) }

// logLikelihood returns that of the answers, if each is bad with the share's own rate.
func (s share) logLikelihood() (sum float64) {
	for _, n := range []float64{s.bad, s.all - s.bad} {
		if n > 0 {
			sum += n * math.Log(n/s.all)
		}
	}

	return sum
}

// measure returns the answers that are bad in one way.
type measure func(cluster.RequestCounts) share

func failedShare(c cluster.RequestCounts) share { return share{float64(c.Failed), float64(c.Requests)} }

func slowShare(c cluster.RequestCounts) share { return share{float64(c.Slow), float64(c.Requests)} }

func doubtfulShare(c cluster.RequestCounts) share {
	return share{float64(c.Doubtful), float64(c.Requests + c.Doubtful)}
}

// Baseline adds up the reports of the skepapi.RequestHistory before a deploy. It skips the outages that were over by
// then, since a broken version would look no worse than such an hour.
func (s *Site) Baseline(deploy time.Time) cluster.RequestCounts {
	samples := slices.DeleteFunc(slices.Clone(s.samples), func(x sample) bool {
		return !x.at.After(deploy.Add(-skepapi.RequestHistory)) || x.at.After(deploy)
	})

	for _, m := range []measure{failedShare, doubtfulShare, slowShare} {
		for range maxOutages {
			from, to := m.worstStretch(samples)
			if !m.isPastOutage(samples, from, to) {
				break
			}
			samples = slices.Delete(samples, from, to)
		}
	}

	return total(samples)
}

func total(samples []sample) (sum cluster.RequestCounts) {
	for _, x := range samples {
		sum.Add(x.RequestCounts)
	}

	return sum
}

// worstStretch returns the bounds of the consecutive samples that have the most bad answers beyond the average rate.
func (m measure) worstStretch(samples []sample) (from, to int) {
	average := m(total(samples)).rate()

	var start int
	var excess, worst float64
	for i, x := range samples {
		if excess <= 0 {
			start, excess = i, 0
		}

		s := m(x.RequestCounts)
		excess += s.bad - average*s.all
		if excess > worst {
			worst = excess
			from, to = start, i+1
		}
	}

	return from, to
}

// isPastOutage reports whether samples[from:to] are clearly worse than the others, and the later ones show that this is
// over. Its length and its share of all requests do not matter.
func (m measure) isPastOutage(samples []sample, from, to int) bool {
	whole, inside := m(total(samples)), m(total(samples[from:to]))
	outside := share{whole.bad - inside.bad, whole.all - inside.all}

	evidence := 2 * (inside.logLikelihood() + outside.logLikelihood() - whole.logLikelihood())
	if inside.bad < minFailures || evidence < outageEvidence {
		return false
	}

	later := m(total(samples[to:]))
	wouldShow := later.all*inside.rate() >= 2 // at the rate of the outage, two of them would be bad

	recurs := m.pauses(samples[from:to], len(samples)-to) >= maxOutages

	return wouldShow && later.rate() < inside.rate()/2 && !recurs
}

// pauses returns how often at least length samples in a row have no bad answer.
func (m measure) pauses(samples []sample, length int) (n int) {
	good := 0
	for _, x := range samples {
		if m(x.RequestCounts).bad > 0 {
			good = 0
			continue
		}

		good++
		if good == length {
			n++
		}
	}

	return n
}

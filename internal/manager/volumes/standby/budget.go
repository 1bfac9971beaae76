package standby

import (
	"cmp"
	"slices"
	"time"
)

const (
	// passEvery and backupEvery are the intervals of standbys and frequent backups, within the budgets.
	passEvery, backupEvery = time.Minute, 5 * time.Minute
	// A task is frozen for one part in pauseShare of the time, and all passes of a node take one part in cpuShare of a core.
	pauseShare, cpuShare = 100, 20
)

// load is work that a node repeats.
type load struct {
	cpu      time.Duration
	interval time.Duration
}

// shareBudget lengthens the intervals of a node's loads until they fit its budget. Each gets an equal share, and what a
// cheap one leaves goes to the others, so that a large volume does not age the standbys of small ones.
func shareBudget(loads []*load) {
	demand := func(l *load) float64 { return l.cpu.Seconds() / l.interval.Seconds() }
	loads = slices.SortedStableFunc(slices.Values(loads), func(a, b *load) int { return cmp.Compare(demand(a), demand(b)) })

	left := 1.0 / cpuShare
	for i, l := range loads {
		if share := left / float64(len(loads)-i); demand(l) > share {
			l.interval = time.Duration(float64(l.cpu) / share)
		}
		left -= demand(l)
	}
}

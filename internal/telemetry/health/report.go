package health

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/sanitize"
)

// Limits of a node's report. One kind cannot crowd out the others.
const (
	maxReported = 30
	maxOfKind   = 8
	maxAbout    = 200
	maxDetail   = 600
)

// Report returns what a node tells the leader of its conditions. It has no times, since the node's clock may be wrong.
func Report(all []Condition) (report []Condition) {
	count := map[Kind]int{}
	for _, c := range all {
		if scope := c.Kind.Rule().Scope; (scope == Host || scope == Task) && count[c.Kind] < maxOfKind && len(report) < maxReported {
			count[c.Kind]++
			report = append(report, Condition{Kind: c.Kind, About: oneLine(c.About, maxAbout), Detail: oneLine(c.Detail, maxDetail)})
		}
	}
	return report
}

func oneLine(text string, limit int) string { return sanitize.Summary(sanitize.Text(text), limit) }

// Reports holds the last report of each node in the leader's memory. The zero value is ready, and safe for concurrent use.
type Reports struct {
	mu     sync.Mutex
	byNode map[string][]Condition
}

// Put replaces the report of a node. It drops what a node may not report, and dates new conditions.
func (r *Reports) Put(node string, report []Condition, now time.Time) {
	report = Report(report)
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.byNode[node]
	for i, c := range report {
		report[i].Since = now
		if j := slices.IndexFunc(before, func(old Condition) bool { return old.Kind == c.Kind && old.About == c.About }); j >= 0 {
			report[i].Since = before[j].Since
		}
	}
	if r.byNode == nil {
		r.byNode = map[string][]Condition{}
	}
	r.byNode[node] = report
}

// All returns the reports by node id. A node that has reported no condition has an empty entry, and one that has not
// reported has none. The caller must not change the conditions.
func (r *Reports) All() map[string][]Condition {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.byNode)
}

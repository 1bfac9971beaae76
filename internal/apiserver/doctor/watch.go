package doctor

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	watchInterval   = 3 * time.Second
	minTestInterval = 10 * time.Second
	maxTestInterval = time.Minute
)

// Watch tests the paths between nodes while this node is the leader, and sets health.Path. It returns when ctx ends.
func (d *Doctor) Watch(ctx context.Context) error {
	w := pathWatch{board: d.Health, tested: time.Now()}
	w.reportGap()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-wakeup.After(watchInterval):
		}
		api, err := d.Member.Control()
		if err != nil || !api.Raft.IsLeader() {
			d.Health.Replace(health.Path, nil)
			w = pathWatch{board: d.Health, tested: time.Now()}
			w.reportGap()
			continue
		}
		if !w.begin(problems.DelayOf(api.Store.View())) {
			continue
		}
		d.ReportOverlaps(ctx)
		d.testPaths(ctx, api, &w)
	}
}

// testPaths runs one test of the paths, and records its result.
func (d *Doctor) testPaths(ctx context.Context, api *control.API, w *pathWatch) {
	nodes, err := api.Nodes.List(ctx, nil)
	if err != nil {
		w.count(false)
		return
	}

	found, test, err := d.examinePaths(ctx, api.Swarm, nodes, w.seed, false)
	if err != nil {
		w.count(false)
		return
	}

	w.absent = slices.ContainsFunc(api.Store.View().Nodes(), func(n *cluster.Node) bool {
		return n.Down() && !n.Departed()
	})
	w.record(conditions(found), len(test.failed) == 0)
}

// pathWatch decides when the leader tests the paths, and which faults it reports.
type pathWatch struct {
	board   *health.Board
	tested  time.Time            // when the last test began
	onset   time.Time            // the assumed beginning of a fault that this test is the first to find
	outage  bool                 // requests began to fail before this test
	seed    uint64               // stays while there are faults, so that the same paths are tested
	faults  map[string]time.Time // the onsets of the faults that the last test found
	pending bool                 // one of them is not reported yet
	// complete and incomplete count the last tests in a row that all ready nodes have run, or have not.
	complete, incomplete int
	absent               bool // a node that should be up was not tested
}

// count records whether all ready nodes have run a test.
func (w *pathWatch) count(complete bool) {
	if complete {
		w.complete, w.incomplete = w.complete+1, 0
	} else {
		w.complete, w.incomplete = 0, w.incomplete+1
	}

	w.reportGap()
}

// reportGap says whether the absence of faults means that the paths work. It takes two tests to find one.
func (w *pathWatch) reportGap() {
	const check, tests = "paths", 2

	gap := health.Gap{Kinds: []health.Kind{health.Path}}
	if w.incomplete >= tests {
		gap.Subject, gap.Reason = "the network between nodes", "its test does not run; see 'skep network doctor'"
	}

	if w.complete >= tests && !w.absent {
		w.board.ClearGap(check)
		return
	}
	w.board.SetGap(check, gap)
}

// begin reports whether a test is due, and then records its beginning. Tests run twice in the delay of alerts, and sooner
// if requests began to fail or a fault is so new that it may end before it is sent.
func (w *pathWatch) begin(alertDelay time.Duration) bool {
	outage, recent := false, w.pending
	for _, c := range w.board.List() {
		switch c.Kind {
		case health.Site, health.Routes, health.Gateway:
			outage = outage || c.Since.After(w.tested)
		case health.Path:
			recent = recent || time.Since(c.Since) < alertDelay
		}
	}
	pause := time.Since(w.tested)
	if pause < minTestInterval || !outage && !recent && pause < min(alertDelay/2, maxTestInterval) {
		return false
	}
	if len(w.faults) == 0 {
		w.seed = rand.Uint64()
	}
	w.tested, w.onset, w.outage = time.Now(), time.Now().Add(-pause/3), outage
	return true
}

// record reports the faults that a test found. Unless requests fail, two tests in a row must find one, because a new node
// may still be creating its networks. If not all nodes took part, a reported fault stays for one more test.
func (w *pathWatch) record(found map[string]string, complete bool) {
	defer w.count(complete)

	reported, before := w.board.Details(health.Path), w.faults
	w.faults, w.pending = map[string]time.Time{}, false
	for key, detail := range found {
		onset, repeated := before[key]
		if !repeated {
			onset = w.onset
		}
		if w.faults[key] = onset; repeated || w.outage || reported[key] != "" {
			w.board.Set(health.Path, key, detail)
			w.board.Backdate(health.Path, key, onset)
		} else {
			w.pending = true
		}
	}
	for key := range reported {
		if found[key] == "" && (complete || before[key].IsZero()) {
			w.board.Clear(health.Path, key)
		}
	}
}

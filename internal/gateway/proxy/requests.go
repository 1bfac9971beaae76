package proxy

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/poll"
)

const requestsInterval = 10 * time.Second

// reportRequests tells the leader about the requests that have ended, until ctx ends. An idle gateway sends nothing.
func (g *Gateway) reportRequests(ctx context.Context) {
	if g.config.Leader == nil {
		return
	}

	for poll.Sleep(ctx, requestsInterval) == nil {
		g.sendRequestReports(context.WithoutCancel(ctx))
	}
	g.sendRequestReports(context.WithoutCancel(ctx)) // has the requests that the drain has cut
}

func (g *Gateway) sendRequestReports(ctx context.Context) {
	for _, report := range g.requestReports() {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		err := g.config.Leader.Call(call, feed.CallRequests, report, nil)
		cancel()
		if err != nil { // the rest is dropped too: a backlog would look like a peak
			g.log.Debug("requests not reported", "err", err)
			return
		}
	}
}

// requestReports returns the requests that have ended since its last call.
func (g *Gateway) requestReports() (reports []feed.RequestReport) {
	for _, s := range g.table.Load().services {
		added := s.stats.since(&s.reportedStats)
		added.Judged = s.tally.Report(time.Now())
		if added == (feed.Requests{}) {
			continue
		}
		if len(reports) == 0 || len(reports[len(reports)-1].Services) == feed.MaxReported {
			reports = append(reports, feed.RequestReport{ID: rand.Uint64(), Services: map[string]feed.Requests{}})
		}
		reports[len(reports)-1].Services[s.id] = added
	}
	return reports
}

// since returns what the counters have gained over last, and adds that to last. The difference is right also when the
// lower 32 bits wrap around.
func (s *stats) since(last *feed.Requests) (added feed.Requests) {
	for i := range s.classes {
		added.Classes[i] = uint32(s.classes[i].Load()) - last.Classes[i]
		last.Classes[i] += added.Classes[i]
	}
	for i := range s.buckets {
		added.Durations[i] = uint32(s.buckets[i].Load()) - last.Durations[i]
		last.Durations[i] += added.Durations[i]
	}
	added.Left = uint32(s.left.Load()) - last.Left
	last.Left += added.Left
	added.Cut = uint32(s.cut.Load()) - last.Cut
	last.Cut += added.Cut
	return added
}

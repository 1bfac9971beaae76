package proxy

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// reportRequests tells the leader about the requests that have ended, until ctx ends. An idle gateway reports too, so
// that the leader can tell it from one that is silent.
func (g *Gateway) reportRequests(ctx context.Context) {
	if g.config.Leader == nil {
		return
	}

	var dropped uint32
	for ended := false; !ended; {
		ended = poll.Sleep(ctx, feed.ReportInterval) != nil // the last round has the requests that the drain has cut

		if err := g.sendRequestReports(context.WithoutCancel(ctx), dropped); err != nil {
			g.log.Debug("requests not reported", "err", err)
			dropped++
			continue
		}
		dropped = 0
	}
}

// sendRequestReports sends one round of reports. After an error it drops their counts, since a backlog would look like
// a peak. dropped is the number of such rounds before this one.
func (g *Gateway) sendRequestReports(ctx context.Context, dropped uint32) error {
	now, services := time.Now(), g.table.Load().services

	reports := g.requestReports()
	if pages := pageResults(services, now); len(pages) > 0 || len(reports) == 0 { // the others may be full
		reports = append(reports, feed.RequestReport{ID: rand.Uint64(), Pages: pages})
	}
	reports[0].Dropped = dropped

	var answer feed.RequestAnswer
	for _, report := range reports {
		report.Regular, answer = true, feed.RequestAnswer{}

		call, cancel := context.WithTimeout(ctx, callTimeout)
		err := g.config.Leader.Call(call, feed.CallRequests, report, &answer)
		cancel()
		if err != nil {
			return err
		}
	}

	for _, s := range services {
		s.tally.Watch(answer.Broken[s.id], now)
	}

	return nil
}

// pageResults returns the news of the pages of services, as far as they fit into a report.
func pageResults(services []*service, now time.Time) (all []feed.PageResult) {
	for _, s := range services {
		for _, page := range s.tally.Pages(now) {
			page.Service = s.id
			all = append(all, page)
		}
	}

	return all[:min(len(all), feed.MaxReportedPages)]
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

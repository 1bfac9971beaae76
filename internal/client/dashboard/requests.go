package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// requestRow has the requests of a service in a period.
type requestRow struct {
	ID, Name string
	cluster.RequestSummary
}

// Share returns a number of requests with its share of all.
func (r requestRow) Share(n uint64) string {
	if n == 0 {
		return "0"
	}
	return fmt.Sprintf("%d (%.1f\u00a0%%)", n, 100*float64(n)/float64(r.Count))
}

// latencyText returns a percentile of cluster.RequestSummary, or "" if there is none. A negative d means
// that the requests took longer than -d.
func latencyText(d time.Duration) string {
	switch {
	case d == 0:
		return ""
	case d < 0:
		return fmt.Sprintf(">\u00a0%g\u00a0s", -d.Seconds())
	case d < time.Second:
		return fmt.Sprintf("≤\u00a0%d\u00a0ms", d.Milliseconds())
	}
	return fmt.Sprintf("≤\u00a0%g\u00a0s", d.Seconds())
}

// requestList is the page of requests.
type requestList struct {
	Enabled    bool
	OldGateway bool // the gateway was enabled by skep 1.0.0, and reports no requests
	Recent     bool // the period is cluster.RecentRequests
	Rows       []requestRow
	Query      string
	Truncated  bool
}

func showRequests(ctx context.Context, v *visit) (*view, error) {
	gateway, err := read[cluster.GatewayStatus](ctx, v.source, pathGateway)
	if err != nil {
		return nil, err
	}
	if !gateway.CountsRequests {
		return nil, errs.NotImplementedf("the leader does not count requests")
	}
	list := requestList{
		Enabled: gateway.Enabled, OldGateway: gateway.Enabled && gateway.Settings.Format == 0,
		Recent: v.FormValue("period") == "recent", Query: v.FormValue("q"),
	}
	for _, s := range gateway.Services {
		requests := cmp.Or(s.Requests, &cluster.ServiceRequests{})
		row := requestRow{s.ID, s.Name, requests.Hour}
		if list.Recent {
			row.RequestSummary = requests.Recent
		}
		if len(s.URLs) > 0 && matches(list.Query, s.Name) {
			list.Rows = append(list.Rows, row)
		}
	}
	slices.SortStableFunc(list.Rows, func(a, b requestRow) int {
		return cmp.Or(cmp.Compare(b.ServerErrors, a.ServerErrors), cmp.Compare(b.Count, a.Count))
	})
	list.Rows, list.Truncated = firstRows(list.Rows)
	return listView("requests", "Requests", list.Query, list), nil
}

package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Usage returns what nodes, tasks and containers have used.
type Usage interface {
	Usage(ctx context.Context, q skepapi.UsageQuery) (skepapi.Usage, error)
	// Figures sets q.Services to those of a stack, or to all if that is empty. rights is nil unless the client is limited.
	Figures(ctx context.Context, q nodeapi.FigureQuery, stack string, rights *cluster.ClientRights) (skepapi.Figures, error)
	// Requests sets q.Services in the same way.
	Requests(ctx context.Context, q nodeapi.RequestQuery, stack string, rights *cluster.ClientRights) (skepapi.Requests, error)
}

// historyHandlers serves the use of resources in the last hour and in the last week, and the failed requests.
type historyHandlers struct{ usage Usage }

func (h *historyHandlers) routes() []route {
	return []route{ // all may ask other nodes
		{"GET /skep/usage", reads, slow, 0, h.get},
		{"GET /skep/figures", reads, slow, 0, h.figures},
		{"GET /skep/requests", reads, slow, 0, h.requests},
	}
}

// get handles GET /skep/usage.
func (h *historyHandlers) get(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	q := skepapi.UsageQuery{Services: query["service"], Tasks: query["task"], Nodes: query["node"], Containers: query["container"]}
	if len(q.Containers) > 0 && len(query) > 1 {
		return errs.Invalidf("container cannot be combined with other parameters")
	}
	for key, refs := range query {
		if !slices.Contains([]string{"service", "task", "node", "container"}, key) {
			return errs.Invalidf("unknown parameter %q", elideMiddle(key))
		}
		if slices.Contains(refs, "") || len(refs) > maxFilters {
			return errs.Invalidf("invalid parameter %s", key)
		}
	}
	usage, err := h.usage.Usage(r.Context(), q)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, usage)
}

// figures handles GET /skep/figures. It divides the period into at most as many steps as the query asks for, each of
// whole minutes.
func (h *historyHandlers) figures(w http.ResponseWriter, r *http.Request) error {
	query, now := r.URL.Query(), time.Now()
	since, until, err := periodParams(query, now.Add(-time.Hour))
	if err != nil {
		return err
	}
	const maxSteps = 24 * 60 // one for each minute of a day
	// The period is limited to this range. It reaches back twice as far as figures are kept, because `skep timeline` asks
	// for a period together with the equally long one before it. From is in Unix minutes.
	earliest, latest := now.Add(-2*skepapi.FigureAge).Unix(), now.Unix()
	q := nodeapi.FigureQuery{From: max(since.Unix(), earliest) / 60}
	steps, err := strconv.Atoi(cmp.Or(query.Get("steps"), "60"))
	if err != nil || steps < 1 || steps > maxSteps {
		return errs.Invalidf("steps must be a number from 1 to %d", maxSteps)
	}
	endMinute := (min(cmp.Or(until, now).Unix(), latest) + 59) / 60 // all divisions from here on round up
	minutes := int(max(1, endMinute-q.From))
	q.Minutes = (minutes + steps - 1) / steps
	q.Steps = (minutes + q.Minutes - 1) / q.Minutes
	figures, err := h.usage.Figures(r.Context(), q, query.Get("stack"), rightsOf(r).Rights())
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, figures)
}

// requests handles GET /skep/requests.
func (h *historyHandlers) requests(w http.ResponseWriter, r *http.Request) (err error) {
	query := r.URL.Query()
	q := nodeapi.RequestQuery{ID: strings.TrimSpace(query.Get("id"))}
	if q.Since, q.Until, err = periodParams(query, time.Time{}); err != nil {
		return err
	}

	if page := strings.TrimSpace(query.Get("path")); page != "" {
		if !strings.HasPrefix(page, "/") && !strings.Contains(page, "://") {
			page = "//" + page // as a browser shows it
		}
		u, err := url.Parse(page)
		if err != nil {
			return errs.Invalidf("path is neither a path nor a URL")
		}
		q.Host, q.Path = strings.ToLower(u.Hostname()), sanitize.Path(cmp.Or(u.Path, "/"))
	}

	found, err := h.usage.Requests(r.Context(), q, query.Get("stack"), rightsOf(r).Rights())
	if err != nil {
		return err
	}

	return writeJSON(w, r, http.StatusOK, found)
}

// periodParams returns the query parameters since and until. Their defaults are defaultSince and the zero time.
func periodParams(q url.Values, defaultSince time.Time) (since, until time.Time, err error) {
	if since, err = timeParam(q, "since"); err == nil {
		until, err = timeParam(q, "until")
	}
	if since = cmp.Or(since, defaultSince); err == nil && !until.IsZero() && until.Before(since) {
		err = errs.Invalidf("until is before since")
	}
	return since, until, err
}

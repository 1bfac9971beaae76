package dashboard

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// auditPeriods are the periods that the page offers.
var auditPeriods = map[string]time.Duration{"day": 24 * time.Hour, "week": 7 * 24 * time.Hour, "year": 365 * 24 * time.Hour}

// auditList is the page of the audit log.
type auditList struct {
	Rows      []skepapi.Audited // the newest first
	Period    string
	Query     string
	Truncated bool
}

func showAudit(ctx context.Context, v *visit) (*view, error) {
	period, query := v.FormValue("period"), v.FormValue("q")
	if auditPeriods[period] == 0 {
		period = "day"
	}
	list, err := cached(ctx, v.source, "audit "+period+" "+query, func(ctx context.Context) (auditList, error) {
		return readAudit(ctx, v.source, period, query)
	})
	if err != nil {
		return nil, err
	}
	return listView("audit", "Audit log", query, list), nil
}

// readAudit returns the newest records of a period that match a query. It holds no more of the log than it shows.
func readAudit(ctx context.Context, s *source, period, query string) (auditList, error) {
	list := auditList{Period: period, Query: query}
	since := strconv.FormatInt(time.Now().Add(-auditPeriods[period]).Unix(), 10)
	body, err := s.raw.Do(ctx, "GET", "/skep/access/log", url.Values{"since": {since}}, nil)
	if err != nil {
		return list, err
	}
	defer body.Close()
	lines := bufio.NewScanner(body)
	for lines.Scan() {
		var a skepapi.Audited
		if err := json.Unmarshal(lines.Bytes(), &a); err != nil {
			return list, cmp.Or(lines.Err(), err)
		}
		a.Error = sanitize.WithoutRPC(a.Error)
		status := strconv.Itoa(a.Status)
		if a.Status >= http.StatusBadRequest {
			status += " refused"
		}
		if !matches(query, a.Client, a.From, a.Node, a.Method, a.Path, a.Object, a.Error, status) {
			continue
		}
		if list.Rows = append(list.Rows, a); len(list.Rows) > maxRows {
			list.Rows, list.Truncated = list.Rows[1:], true
		}
	}
	slices.Reverse(list.Rows)
	return list, lines.Err()
}

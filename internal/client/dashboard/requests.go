package dashboard

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/internal/skepapi"
)

// stackRequests is the tab with the failed and slow requests.
type stackRequests struct {
	skepapi.Requests
	ID, Path string            // what was searched for
	Period   map[string]string // since and until, if they were
	Narrowed bool
}

func readRequests(ctx context.Context, v *visit, s *stackView) (any, error) {
	part := &stackRequests{ID: v.FormValue("id"), Path: v.FormValue("path"), Period: map[string]string{}}
	if len(s.Rows) == 0 {
		return part, nil
	}

	query := url.Values{"stack": {s.Name}}
	for _, name := range []string{"id", "path", "since", "until"} {
		if value := v.FormValue(name); value != "" {
			query.Set(name, value)
			part.Narrowed = true
			if name == "since" || name == "until" {
				part.Period[name] = value
			}
		}
	}

	return part, v.get(ctx, "/skep/requests", query, &part.Requests)
}

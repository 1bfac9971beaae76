package loglines

import (
	"context"
	"io"
	"net/url"
	"strconv"
	"time"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
)

// GrepUsage is the help of the flag --grep.
const GrepUsage = "Show only the lines that match a regular expression; the nodes filter them"

// Searcher is a client that requests only the lines that match a pattern.
type Searcher struct {
	client.APIClient
	Pattern string
}

// ServiceLogs implements client.APIClient.
func (s Searcher) ServiceLogs(ctx context.Context, ref string, o client.ServiceLogsOptions) (client.ServiceLogsResult, error) {
	return s.search(ctx, "/skep/services/"+ref+"/logs", o)
}

// TaskLogs implements client.APIClient.
func (s Searcher) TaskLogs(ctx context.Context, ref string, o client.TaskLogsOptions) (client.TaskLogsResult, error) {
	return s.search(ctx, "/skep/tasks/"+ref+"/logs", client.ServiceLogsOptions(o))
}

func (s Searcher) search(ctx context.Context, path string, o client.ServiceLogsOptions) (io.ReadCloser, error) {
	q := url.Values{"grep": {s.Pattern}, "stdout": {"1"}, "stderr": {"1"}, "tail": {o.Tail}}
	for name, set := range map[string]bool{"follow": o.Follow, "timestamps": o.Timestamps, "details": o.Details} {
		q.Set(name, strconv.FormatBool(set))
	}
	q.Set("since", o.Since)
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02T15", "2006-01-02"} {
		if t, err := time.ParseInLocation(layout, o.Since, time.Local); err == nil { // the daemon would take it for UTC
			q.Set("since", t.Format(time.RFC3339Nano))
		}
	}
	return rawapi.Do(ctx, s.APIClient, "GET", path, q, nil)
}

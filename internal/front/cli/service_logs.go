package cli

import (
	"context"
	"io"
	"net/url"
	"strconv"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/front/rawapi"
)

// takesGrep adds the flag --grep to docker's `service logs`.
func takesGrep(docker *command.DockerCli, logs *cobra.Command) {
	pattern := logs.Flags().String("grep", "", "Show only the lines that match a regular expression; the nodes do the search")
	run := logs.RunE
	logs.RunE = func(cmd *cobra.Command, args []string) error {
		if *pattern != "" {
			if err := command.WithAPIClient(logSearcher{docker.Client(), *pattern})(docker); err != nil {
				return err
			}
		}
		return run(cmd, args)
	}
}

// logSearcher is a client that requests only the lines that match a pattern.
type logSearcher struct {
	client.APIClient
	pattern string
}

// ServiceLogs implements client.APIClient.
func (s logSearcher) ServiceLogs(ctx context.Context, ref string, o client.ServiceLogsOptions) (client.ServiceLogsResult, error) {
	return s.search(ctx, "/skep/services/"+ref+"/logs", o)
}

// TaskLogs implements client.APIClient.
func (s logSearcher) TaskLogs(ctx context.Context, ref string, o client.TaskLogsOptions) (client.TaskLogsResult, error) {
	return s.search(ctx, "/skep/tasks/"+ref+"/logs", client.ServiceLogsOptions(o))
}

func (s logSearcher) search(ctx context.Context, path string, o client.ServiceLogsOptions) (io.ReadCloser, error) {
	q := url.Values{"grep": {s.pattern}, "stdout": {"1"}, "stderr": {"1"}, "tail": {o.Tail}}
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

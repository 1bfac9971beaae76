package accesscmd

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/sanitize"
)

// audited is a record of the audit log.
type audited struct {
	Time                 time.Time
	Node, Client, From   string
	Method, Path, Object string
	Status               int
	Error                string
}

// printAudit prints one line for each record.
func printAudit(w io.Writer, body io.Reader) error {
	lines := json.NewDecoder(bufio.NewReader(body))
	for {
		var a audited
		if err := lines.Decode(&a); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		client := a.From
		if a.Client != "" {
			client = a.Client + " from " + a.From
		}
		line := fmt.Sprintf("%s %s %s %s %s", a.Time.Local().Format(time.DateTime), a.Node, client, a.Method, a.Path)
		if a.Object != "" {
			line += " (" + a.Object + ")"
		}
		line = strings.TrimSpace(fmt.Sprintf("%s: %d %s", line, a.Status, a.Error))
		if a.Status == 0 { // a note about dropped records
			line = fmt.Sprintf("%s %s: %s", a.Time.Local().Format(time.DateTime), a.Client, a.Error)
		}
		fmt.Fprintln(w, sanitize.Text(strings.ReplaceAll(line, "\n", " "))) // any client can choose the path, so it is untrusted
	}
}

func logCommand(docker command.Cli) *cobra.Command {
	var since, format string
	var follow bool
	cmd := &cobra.Command{
		Use: "log [OPTIONS]", Short: "Show the audit log of changes and refused requests",
		Long: `Show the audit log: which client changed what through the API or read secrets, and which
requests were refused. A manager shows the records of all managers. Any other host shows
its own records since its daemon started.

Repeated failures, sign-ins and reads are merged into one line: "[N more like this since TIME]".
When the log is full, each client gets an equal share of it, and a line says how many of
its records were dropped.`,
		Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if format != "text" && format != "json" {
				return fmt.Errorf("--format: %q is neither text nor json", format)
			}
			q := url.Values{}
			if since != "" {
				q.Set("since", since)
			}
			if follow {
				q.Set("follow", "1")
			}
			body, err := rawapi.Do(cmd.Context(), docker.Client(), "GET", "/skep/access/log", q, nil)
			if err != nil {
				return err
			}
			defer body.Close()
			if format == "json" {
				_, err = io.Copy(docker.Out(), body)
			} else {
				err = printAudit(docker.Out(), body)
			}
			if cmd.Context().Err() != nil {
				return nil
			}
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&since, "since", "", "Show records since a time (e.g., 2026-01-02T13:23:37Z) or relative (e.g., 42m)")
	f.BoolVarP(&follow, "follow", "f", false, "Show new records as they are made")
	f.StringVar(&format, "format", "text", `Output format: "text" or "json"`)
	return cmd
}

package statuscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// RequestsCommand returns `skep requests`.
func RequestsCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "requests [OPTIONS] [STACK]", Short: "Show failed and slow requests, and what was logged during them",
		Long: `Group the failed and slow requests of the last week by their page. With --id, --path or --until,
list the last ones, and show what the task and the databases logged during the newest.
Times are those of this computer's time zone.`,
		Args: dockercli.RequiresMaxArgs(1), ValidArgsFunction: cobra.NoFileCompletions, DisableFlagsInUseLine: true,
	}
	id := cmd.Flags().String("id", "", "Find the request with this X-Request-Id")
	path := cmd.Flags().String("path", "", `Find the requests for a URL, a path or a pattern (e.g. "/orders/*")`)
	since := cmd.Flags().String("since", "", `Begin at a time (e.g. "2027-01-02T03:00") or that long ago (e.g. "12h" or "7d")`)
	until := cmd.Flags().String("until", "", "End at a time, or that long ago")
	asJSON := display.FormatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, stack []string) error {
		q := url.Values{"stack": stack, "id": {*id}, "path": {*path}, "since": {display.Zoned(*since)}, "until": {display.Zoned(*until)}}
		var found skepapi.Requests
		if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/requests?"+q.Encode(), &found); err != nil {
			return err
		} else if *asJSON {
			return display.JSONLines(docker.Out(), []skepapi.Requests{found})
		}

		printRequests(display.PlainWriter{Writer: docker.Out()}, found)
		if len(found.Latest) > 0 {
			printTroubleAt(cmd.Context(), docker, found.Latest[0])
		}
		for _, what := range found.Missing {
			fmt.Fprintln(display.PlainWriter{Writer: docker.Err()}, "Warning: this lacks "+what+", which cannot be read now.")
		}
		return nil
	}

	return cmd
}

func printRequests(out io.Writer, found skepapi.Requests) {
	switch {
	case found.Oldest.IsZero():
		fmt.Fprintln(out, "No failed or slow request is kept.")
		return
	case len(found.Groups) == 0:
		fmt.Fprintln(out, "No kept request matches. A request is kept a second after its end if it has failed or was slow,\n"+
			"but not for the status 401 or 404, and not each one of a page that fails often.")
	case len(found.Latest) == 0:
		printGroups(out, found)
		fmt.Fprintln(out, "\n'skep requests --id ID' shows what was logged during a request.")
	default:
		if len(found.Groups) > 1 {
			printGroups(out, found)
			fmt.Fprintln(out)
		}
		printLatest(out, found.Latest)
		printLogged(out, found.Latest[0], found.Log)
		g := slices.MinFunc(found.Groups, func(a, b skepapi.RequestGroup) int { return a.First.Compare(b.First) })
		if g.FirstID != found.Latest[0].ID {
			fmt.Fprintf(out, "\nThe first is often nearer to the cause: skep requests --id %s\n", g.FirstID)
		}
		return
	}

	fmt.Fprintf(out, "The kept requests reach back to %s.\n", found.Oldest.Local().Format(time.DateTime))
}

func printGroups(out io.Writer, found skepapi.Requests) {
	table := display.Table(out, "SERVICE\tPAGE\tSTATUS\tKEPT\tFIRST\tLAST\tLAST ID")
	for _, g := range found.Groups {
		first := g.First.Local().Format(time.DateTime)
		if g.New {
			first += fmt.Sprint(", new in revision ", g.Last.Revision)
		}
		fmt.Fprintf(table, "%s\t%s %s\t%s\t%d\t%s\t%s\t%s\n",
			g.Last.Service, g.Last.Method, g.Pattern, g.Last.Outcome(), g.Count, first, display.Ago(g.Last.Time, time.Now()), g.Last.ID)
	}
	table.Flush()

	if found.More > 0 {
		fmt.Fprintf(out, "Left out: %s. Name a stack or a shorter time.\n", english.Count(found.More, "rarer page"))
	}
}

func printLatest(out io.Writer, latest []skepapi.Request) {
	table := display.Table(out, "TIME ("+time.Now().Format("MST")+")\tID\tREQUEST\tSTATUS\tTOOK\tSERVICE\tTASK\tREVISION")
	for _, r := range latest {
		revision := "-"
		if r.Revision > 0 {
			revision = strconv.Itoa(r.Revision)
		}
		fmt.Fprintf(table, "%s\t%s\t%s %s%s\t%s\t%s\t%s\t%.12s\t%s\n", r.Time.Local().Format(time.DateTime),
			r.ID, r.Method, r.Host, r.Path, r.Outcome(), display.Duration(r.Duration), r.Service, cmp.Or(r.Task, "-"), revision)
	}
	table.Flush()
}

func printLogged(out io.Writer, r skepapi.Request, log []skepapi.RequestLine) {
	fmt.Fprintln(out)
	if r.Reason != "" {
		fmt.Fprintf(out, "The gateway about %s: %s\n", r.ID, r.Reason)
	}
	if len(log) == 0 {
		fmt.Fprintf(out, "The logs have no line from the time of %s.\n", r.ID)
		return
	}

	const clock = "15:04:05.000"
	fmt.Fprintf(out, "Logged around %s, which lasted from %s to %s:\n", r.ID, r.Time.Local().Format(clock), r.Time.Add(r.Duration).Local().Format(clock))
	for _, line := range log {
		fmt.Fprintf(out, "%s %s | %s\n", line.Time.Local().Format(clock), line.Service, line.Text)
	}
}

// printTroubleAt prints the problems of a request's stack at its time. skep notices some of them a little later.
func printTroubleAt(ctx context.Context, docker command.Cli, r skepapi.Request) {
	since, until := r.Time.Add(-time.Second), r.Time.Add(r.Duration+time.Minute)
	q := url.Values{"stack": {r.Stack}, "since": {since.Format(time.RFC3339)}, "until": {until.Format(time.RFC3339)}}

	var all []cluster.Happening
	_ = rawapi.GetJSON(ctx, docker.Client(), "/skep/timeline?"+q.Encode(), &all) // the request is shown without them
	if all = slices.DeleteFunc(all, func(h cluster.Happening) bool { return !h.Trouble }); len(all) > 0 {
		fmt.Fprintln(docker.Out(), "\nProblems at that time, or in the minute after it:")
		printTimeline(docker.Out(), all, make([]string, len(all)))
	}
}

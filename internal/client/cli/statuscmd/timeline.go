package statuscmd

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// maxImpacts is the number of entries, the newest first, for which the requests are looked up.
const maxImpacts = 30

// TimelineCommand returns `skep timeline`.
func TimelineCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "timeline [OPTIONS] [STACK]", Short: "Show what has happened in the swarm",
		Long: `List problems, boots, leaders, moved addresses, restores and deploys of the last 30 days, with
the requests that failed meanwhile. Times are those of this computer's time zone.`,
		Args: dockercli.RequiresMaxArgs(1), ValidArgsFunction: cobra.NoFileCompletions, DisableFlagsInUseLine: true,
	}
	since := cmd.Flags().String("since", "24h", `Begin at a time (e.g. "2027-01-02T03:00") or that long ago (e.g. "12h" or "7d")`)
	until := cmd.Flags().String("until", "", "End at a time, or that long ago")
	usage := cmd.Flags().Bool("usage", false, "Show the requests, errors, response time, CPU and memory instead, of up to a week ago")
	asJSON := display.FormatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, stack []string) error {
		ctx := rawapi.KeepConnections(cmd.Context())
		q := url.Values{"since": {display.Zoned(*since)}, "until": {display.Zoned(*until)}, "stack": stack}
		if *usage {
			return showFigures(ctx, docker, q, *asJSON)
		}
		var all []cluster.Happening
		if err := rawapi.GetJSON(ctx, docker.Client(), "/skep/timeline?"+q.Encode(), &all); err != nil {
			return err
		} else if *asJSON {
			return display.JSONLines(docker.Out(), all)
		}
		printTimeline(docker.Out(), all, impacts(ctx, docker.Client(), all, stack))
		return nil
	}
	return cmd
}

// printTimeline prints a table of happenings. impacts must have an element for each of them, which may be empty.
func printTimeline(out io.Writer, all []cluster.Happening, impacts []string) {
	if len(all) == 0 {
		fmt.Fprintln(out, "Nothing has happened in this time.")
		return
	}
	const row = "%-19s   %-9s   %s\n"
	fmt.Fprintf(out, row, "TIME ("+time.Now().Format("MST")+")", "LASTED", "WHAT")
	for i, h := range all {
		lasted, title := "until now", h.Title
		if h.Ended.Equal(h.Time) {
			lasted = ""
		} else if !h.Ended.IsZero() {
			lasted = max(time.Second, h.Ended.Sub(h.Time).Round(time.Second)).String()
		}
		if h.Returns > 0 {
			title += fmt.Sprintf(" (%d times)", h.Returns+1)
		}
		if h.Author != "" {
			title += " (by " + h.Author + ")"
		}
		fmt.Fprintf(out, row, h.Time.Local().Format(time.DateTime), lasted, sanitize.Line(title))
		for _, line := range []string{h.Detail, impacts[i]} {
			if line != "" {
				fmt.Fprintf(out, row, "", "", "  "+sanitize.Line(line))
			}
		}
	}
}

// impacts returns the result of impact for each happening, in the order of all. An element is "" if the happening cannot
// have affected requests, is older than the figures, or is not among the newest maxImpacts of the others.
func impacts(ctx context.Context, api client.APIClient, all []cluster.Happening, stack []string) []string {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	texts, asked := make([]string, len(all)), 0
	var group errgroup.Group
	const maxConcurrentRequests = 4
	group.SetLimit(maxConcurrentRequests)
	for i, h := range slices.Backward(all) {
		if mayAffectRequests(h) && time.Since(h.Time) < skepapi.FigureAge && asked < maxImpacts {
			asked++
			group.Go(func() error {
				texts[i] = impact(ctx, api, h, stack)
				return nil
			})
		}
	}
	_ = group.Wait() // no goroutine returns an error
	return texts
}

// mayAffectRequests reports whether a happening may have made requests to sites fail.
func mayAffectRequests(h cluster.Happening) bool {
	kind := health.Kind(h.Condition)
	affectsSites := kind == health.Routes || slices.Contains(health.Site.Rule().Causes, kind)
	return h.Trouble && (h.Kind != cluster.HappenedProblem || kind.Rule().Severe || affectsSites)
}

// pastTrouble returns a phrase that counts the problems that have ended and the unplanned reboots, or "" if there are none.
func pastTrouble(all []cluster.Happening) string {
	var problems, boots int
	for _, h := range all {
		if h.Kind == cluster.HappenedProblem && !h.Ended.IsZero() {
			problems++
		} else if h.Kind == cluster.HappenedBoot && h.Trouble {
			boots++
		}
	}
	var parts []string
	if problems > 0 {
		parts = append(parts, english.Count(problems, "problem")+" came and went")
	}
	if boots > 0 {
		parts = append(parts, english.Count(boots, "unplanned reboot")+" happened")
	}
	return strings.Join(parts, ", and ")
}

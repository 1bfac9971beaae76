package statuscmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// detection is how long requests may have failed before their problem was found.
const detection = time.Minute

// impact compares the requests during a happening with those of the same length of time before it, or returns "" if
// there were none or they are not known. stack has the optional STACK argument of the command.
func impact(ctx context.Context, api client.APIClient, h cluster.Happening, stack []string) string {
	from, until := h.Time.Add(-detection).Truncate(time.Minute), cmp.Or(h.Ended, time.Now()).Truncate(time.Minute).Add(time.Minute)
	if h.Stack != "" {
		stack = []string{h.Stack}
	}
	step := until.Sub(from) // the query asks for two steps of this length: the time before, and the happening
	q := url.Values{
		"since": {from.Add(-step).Format(time.RFC3339)}, "until": {until.Format(time.RFC3339)}, "steps": {"2"}, "stack": stack,
	}
	var f skepapi.Figures
	if rawapi.GetJSON(ctx, api, "/skep/figures?"+q.Encode(), &f) != nil {
		return ""
	}
	if ofOneService := h.Condition == string(health.Site) || h.Condition == string(health.Routes); ofOneService {
		f.Series = slices.DeleteFunc(f.Series, func(s skepapi.FigureSeries) bool { return s.Service != h.Name })
	}
	var requests, refused, failed [2]int // before and during
	for _, s := range f.Series {
		for i := range min(len(s.Requests), 2) {
			requests[i], refused[i], failed[i] = requests[i]+count(s.Requests[i]), refused[i]+count(s.Refused[i]), failed[i]+count(s.Failed[i])
		}
	}
	if requests == [2]int{} {
		return ""
	}
	text := fmt.Sprintf("from %s to %s, %d requests arrived: %d failed, %d got 4xx (the %s before: %d, %d and %d)", from.Local().Format("15:04"),
		until.Local().Format("15:04"), requests[1], failed[1], refused[1], strings.TrimSuffix(step.String(), "0s"), requests[0], failed[0], refused[0])
	if len(f.Missing) > 0 {
		text += "; without those at " + strings.Join(f.Missing, ", ")
	}
	return text
}

// count converts a value of a series to an integer. NaN, which stands for a step without figures, becomes 0.
func count(value float32) int {
	if math.IsNaN(float64(value)) {
		return 0
	}
	return int(value)
}

// showFigures prints a row for each step, service and node.
func showFigures(ctx context.Context, docker command.Cli, q url.Values, asJSON bool) error {
	var f skepapi.Figures
	q.Set("steps", "24")
	if err := rawapi.GetJSON(ctx, docker.Client(), "/skep/figures?"+q.Encode(), &f); err != nil {
		return err
	} else if asJSON {
		return json.NewEncoder(docker.Out()).Encode(f)
	}
	w := display.Table(docker.Out(), "SERVICE\tNODE\tFROM ("+time.Now().Format("MST")+")\tREQUESTS\tFAILED\t4XX\t95% WITHIN\tCPU\tMEMORY")
	for _, s := range f.Series {
		for i, cpu := range s.CPU {
			if math.IsNaN(float64(cpu)) { // nothing was measured in this step
				continue
			}
			responseTime := ""
			if s.Seconds[i] > 0 {
				responseTime = time.Duration(float64(s.Seconds[i]) * float64(time.Second)).Round(time.Millisecond).String()
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%d\t%d\t%s\t%.0f%%\t%s\n", cmp.Or(sanitize.Line(s.Service), "(node)"), sanitize.Line(s.Node),
				f.From.Add(time.Duration(i*f.Step)*time.Second).Local().Format("01-02 15:04"),
				count(s.Requests[i]), count(s.Failed[i]), count(s.Refused[i]), responseTime,
				100*cpu, display.Size(int64(s.Memory[i])))
		}
	}
	if len(f.Missing) > 0 {
		defer fmt.Fprintf(docker.Err(), "WARNING: these nodes have not answered, so their figures are missing: %s\n", sanitize.Line(strings.Join(f.Missing, ", ")))
	}
	return w.Flush()
}

package dashboard

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// figures returns the figures of the services of a stack, or of all services if stack is empty. The time from since
// until now is divided into steps.
func (s *source) figures(ctx context.Context, stack string, since time.Time, steps int) (f skepapi.Figures, err error) {
	query := url.Values{"stack": {stack}, "since": {since.Format(time.RFC3339)}, "steps": {strconv.Itoa(steps)}}
	err = s.get(ctx, "/skep/figures", query, &f)
	return f, err
}

// sumOfFigures adds the series of some services over all nodes. A value is unknown only where all its parts are. The
// response time is a mean, weighted by requests.
func sumOfFigures(f skepapi.Figures, wanted func(service string) bool) (sum skepapi.FigureSeries) {
	add := func(to *skepapi.Series, values skepapi.Series) {
		if *to == nil {
			*to = slices.Clone(values)
			return
		}
		for i, value := range values[:min(len(values), len(*to))] {
			if known(value) {
				(*to)[i] = orZero((*to)[i]) + value
			}
		}
	}
	for _, s := range f.Series {
		if !wanted(s.Service) || len(s.Seconds) != len(s.Requests) {
			continue
		}
		weighted := slices.Clone(s.Seconds)
		for i := range weighted {
			weighted[i] *= s.Requests[i]
		}
		add(&sum.Requests, s.Requests)
		add(&sum.Failed, s.Failed)
		add(&sum.Seconds, weighted)
		add(&sum.CPU, s.CPU)
		add(&sum.Memory, s.Memory)
	}
	for i := range sum.Seconds {
		sum.Seconds[i] /= sum.Requests[i] // unknown without requests
	}
	return sum
}

func known(value float32) bool { return !math.IsNaN(float64(value)) }

// orZero returns value, or 0 if it is NaN, which stands for an unknown value.
func orZero(value float32) float32 {
	if !known(value) {
		return 0
	}
	return value
}

// dayOfRequests is a small bar chart. Bars and FailedBars are SVG paths in a box of 96 by 24.
type dayOfRequests struct {
	Requests, Failed int
	Bars, FailedBars string
}

// newDayOfRequests draws a bar for each step of sum, which must have one step for each hour of a day.
func newDayOfRequests(sum skepapi.FigureSeries) *dayOfRequests {
	const height, spacing, minBar = 24, 4, 2 // in units of the box; a bar is a vertical line in the middle of its space
	var peak float32
	for _, n := range sum.Requests {
		peak = max(peak, orZero(n))
	}
	draw := func(values skepapi.Series) (total int, path string) {
		for i, n := range values {
			if n > 0 {
				x, length := spacing*i+spacing/2, max(minBar, height*n/max(peak, n))
				total, path = total+int(n), path+fmt.Sprintf("M%d %dv-%.0f", x, height, length)
			}
		}
		return total, path
	}
	d := &dayOfRequests{}
	d.Requests, d.Bars = draw(sum.Requests)
	d.Failed, d.FailedBars = draw(sum.Failed)
	return d
}

// periods are those that the graphs of a stack can span.
var periods = map[string]time.Duration{"hour": time.Hour, "day": 24 * time.Hour, "week": skepapi.FigureAge}

// periodOf returns the key of periods that a visit asks for.
func periodOf(v *visit) string {
	if name := v.FormValue("period"); periods[name] != 0 {
		return name
	}
	return "week"
}

// happenings returns the timeline of a stack, the newest first. period is a key of periods.
func (s *source) happenings(ctx context.Context, stack, period string) ([]cluster.Happening, error) {
	return cached(ctx, s, "timeline "+period+" "+stack, func(ctx context.Context) (all []cluster.Happening, err error) {
		err = s.get(ctx, "/skep/timeline", url.Values{"stack": {stack}, "since": {periods[period].String()}}, &all)
		all = slices.DeleteFunc(all, func(h cluster.Happening) bool {
			repeatsDeploy := h.Condition == string(health.Deploy) // the deploy has an entry beside that of its problem
			return h.Kind == cluster.HappenedLeader || repeatsDeploy
		})
		slices.SortStableFunc(all, func(a, b cluster.Happening) int { return b.Time.Compare(a.Time) })
		return all, err
	})
}

// mark is an entry of the timeline as pages and graphs show it.
type mark struct {
	cluster.Happening
	// Warning means that it is a problem, but no outage, such as an overdue backup.
	Warning bool `json:",omitempty"`
}

func newMark(h cluster.Happening) mark {
	if h.Kind != cluster.HappenedProblem {
		return mark{Happening: h}
	}

	kind := health.Kind(h.Condition)
	isOutage := kind.Rule().Severe || kind == health.Replicas || kind == health.Routes

	return mark{Happening: h, Warning: !isOutage}
}

// graphs is what figures.js draws.
type graphs struct {
	skepapi.FigureSeries
	From    time.Time
	Step    int
	Missing []string
	Marks   []mark
}

// serveFigures answers with the graphs of a stack. Those of a young stack begin with its first value.
func serveFigures(w http.ResponseWriter, r *http.Request, v *visit) {
	const steps = 337                 // the half hours of a week, and the one that has begun
	const shortest = 10 * time.Minute // the graphs span at least this time
	name, period, all := r.FormValue("stack"), periodOf(v), func(string) bool { return true }
	f, err := v.figures(r.Context(), name, time.Now().Add(-periods[period]), steps)
	for range 2 { // each round skips the steps before the first value, and its shorter steps locate that value better
		if first := slices.IndexFunc(sumOfFigures(f, all).Memory, known); first > 0 {
			age := time.Since(f.From) - time.Duration(first*f.Step)*time.Second
			f, err = v.figures(r.Context(), name, time.Now().Add(-max(age, shortest)), steps)
		}
	}
	if err != nil {
		http.Error(w, message(err), status(err))
		return
	}

	var marks []mark
	happenings, _ := v.happenings(r.Context(), name, period) // the page shows the error
	for _, h := range happenings {
		marks = append(marks, newMark(h))
	}

	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(graphs{sumOfFigures(f, all), f.From, f.Step, f.Missing, marks}) // the browser may have gone
}

package dashboard

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"
)

// usage is what a task, a service or a node uses now. Nil is unknown.
type usage struct {
	CPU    float64 // cores
	Memory int64   // bytes
}

// series is the usage of a task or a node over time. A value is nil where it is unknown.
type series struct {
	ID, ServiceID, NodeID       string `json:",omitempty"`
	CPU, Memory, Received, Sent []*float64
}

// usageReport is the answer of the daemon.
type usageReport struct {
	From  time.Time
	Step  int // seconds between two values
	Nodes []series
	Tasks []series
}

// pathUsage is the daemon's route. Daemons without it have no history.
const pathUsage = "/skep/usage"

const usageInterval = 10 * time.Second // how often the daemon has new values

// currentUsage is the usage of everything at the last measurement.
type currentUsage struct{ services, tasks, nodes map[string]*usage }

func (u currentUsage) service(id string) *usage { return u.services[id] }
func (u currentUsage) task(id string) *usage    { return u.tasks[id] }
func (u currentUsage) node(id string) *usage    { return u.nodes[id] }

// usageNow returns what everything uses. It never waits for the daemon.
func (s *source) usageNow(context.Context) currentUsage {
	return cachedInBackground(s, "usage", usageInterval, func(ctx context.Context) (u currentUsage, err error) {
		if !s.can(ctx).ReadSwarm { // the denied request would be in the audit log
			return u, nil
		}
		var r usageReport
		if err := s.get(ctx, pathUsage, nil, &r); err != nil {
			return u, err
		}
		u = currentUsage{map[string]*usage{}, map[string]*usage{}, map[string]*usage{}}
		for _, t := range r.Tasks {
			latest := t.last()
			if latest == nil {
				continue
			}
			u.tasks[t.ID] = latest
			sum := u.services[t.ServiceID]
			if sum == nil {
				sum = &usage{}
				u.services[t.ServiceID] = sum
			}
			sum.CPU += latest.CPU
			sum.Memory += latest.Memory
		}
		for _, n := range r.Nodes {
			u.nodes[n.ID] = n.last()
		}
		return u, nil
	})
}

// last returns the last values, or nil if they are unknown.
func (s series) last() *usage {
	if len(s.CPU) == 0 || len(s.Memory) == 0 {
		return nil
	}
	cpu, memory := s.CPU[len(s.CPU)-1], s.Memory[len(s.Memory)-1]
	if cpu == nil || memory == nil {
		return nil
	}
	return &usage{*cpu, int64(*memory)}
}

// history is the usage of one task, service or node over the last hour.
type history struct {
	From     time.Time  `json:"from"`
	Step     int        `json:"step"`
	CPU      []*float64 `json:"cpu"`
	Memory   []*float64 `json:"memory"`
	Received []*float64 `json:"received"`
	Sent     []*float64 `json:"sent"`
}

// usage answers with the history of what the request names.
func (h *Handler) usage(w http.ResponseWriter, r *http.Request, v *visit) {
	query := map[string][]string{}
	for _, of := range []string{"service", "task", "node"} {
		if id := r.FormValue(of); id != "" {
			query[of] = []string{id}
		}
	}
	var got usageReport
	if err := v.get(r.Context(), pathUsage, query, &got); err != nil {
		http.Error(w, message(err), status(err))
		return
	}
	all := got.Tasks
	if query["node"] != nil {
		all = got.Nodes
	}
	out := history{From: got.From, Step: got.Step}
	for _, s := range all {
		if query["node"] != nil && s.ID != r.FormValue("node") {
			continue
		}
		out.CPU, out.Memory = add(out.CPU, s.CPU), add(out.Memory, s.Memory)
		out.Received, out.Sent = add(out.Received, s.Received), add(out.Sent, s.Sent)
	}
	out.trim()
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(out) // the browser may have gone
}

// minPoints is the number of values that a graph spans at least.
const minPoints = 7

// trim drops the time before the first value, so that the graph of a new service fills its width.
func (h *history) trim() {
	first := slices.IndexFunc(h.Memory, func(v *float64) bool { return v != nil })
	first = max(0, min(first, len(h.Memory)-minPoints))
	h.From = h.From.Add(time.Duration(first*h.Step) * time.Second)
	for _, values := range []*[]*float64{&h.CPU, &h.Memory, &h.Received, &h.Sent} {
		*values = (*values)[min(first, len(*values)):]
	}
}

// add adds the values of two series. The sum is unknown where neither is known.
func add(sum, values []*float64) []*float64 {
	if len(sum) < len(values) {
		sum = append(sum, make([]*float64, len(values)-len(sum))...)
	}
	for i, m := range values {
		switch {
		case m == nil:
		case sum[i] == nil:
			sum[i] = m
		default:
			both := *sum[i] + *m
			sum[i] = &both
		}
	}
	return sum
}

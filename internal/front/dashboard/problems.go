package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/telemetry/health"
)

// problem is something that is wrong with the swarm or with the manager that answers.
type problem struct {
	Mark  mark
	Title string
	Text  string
	Do    string // what helps
	URL   string // where to see more
}

// finding is a result of `skep doctor`.
type finding struct{ About, Level, Text, Do string }

const (
	examineEvery = time.Minute
	maxAnswer    = 32 << 20 // bytes of an answer for which Docker's client has no method
)

// problems lists what is wrong, the worst first. The manager's own checks run in the background,
// since they take some seconds.
func (s *source) problems(ctx context.Context) (out []problem) {
	nodes, err := s.nodes(ctx)
	if err != nil {
		return []problem{{Mark: bad, Title: "The nodes are not known", Text: message(err)}}
	}
	for _, n := range nodes {
		if p, ok := nodeProblem(n); ok {
			out = append(out, p)
		}
	}
	said := map[string]bool{}
	for _, f := range later(s, "doctor", examineEvery, s.examine) {
		if service, _ := health.ServiceOf("WARNING: " + f.Text); f.Level == "ok" || service != "" {
			continue // the row of a service has its conditions
		}
		p := problem{Mark: busy, Title: s.hostname(ctx) + ": " + f.About, Text: f.Text, Do: f.Do}
		if f.Level == "error" {
			p.Mark = bad
		}
		said[f.Text] = true
		out = append(out, p)
	}
	if info, err := s.info(ctx); err == nil {
		for _, w := range info.Warnings {
			if service, _ := health.ServiceOf(w); service != "" {
				continue // the row of the service has it
			}
			w = strings.TrimPrefix(w, "WARNING: ")
			if !said[w] {
				out = append(out, problem{Mark: busy, Title: info.Name, Text: w})
			}
		}
	}
	return out
}

// conditions returns the warnings of `info` about services, by their names.
func (s *source) conditions(ctx context.Context) map[string]string {
	info, _ := s.info(ctx) // after an error there are none
	all := map[string]string{}
	for _, w := range info.Warnings {
		if service, text := health.ServiceOf(w); service != "" {
			all[service] = strings.TrimPrefix(all[service]+"; "+text, "; ")
		}
	}
	return all
}

// nodeProblem describes what is wrong with a node.
func nodeProblem(n swarm.Node) (problem, bool) {
	p := problem{Mark: bad, Title: n.Description.Hostname, URL: Path + "nodes/" + n.ID}
	switch m := n.ManagerStatus; {
	case n.Status.State == swarm.NodeStateDown || n.Status.State == swarm.NodeStateDisconnected:
		p.Text = fmt.Sprintf("The node is %s: %s.", n.Status.State, cmp.Or(strings.TrimSuffix(n.Status.Message, "."), "no manager hears from it"))
		p.Do = "Start the host and skep on it, or remove the node if it does not come back. Its tasks run on other nodes meanwhile."
	case m != nil && m.Reachability == swarm.ReachabilityUnreachable:
		p.Text = "The manager does not answer the others."
		p.Do = "See whether its port 2377 can be reached from the other managers."
	default:
		return p, false
	}
	return p, true
}

// examine returns the findings of the manager's own checks. Other engines have none.
func (s *source) examine(ctx context.Context) (found []finding, err error) {
	err = s.get(ctx, "/doctor", nil, &found)
	return found, err
}

// get reads an answer for which Docker's client has no method.
func (s *source) get(ctx context.Context, path string, query map[string][]string, to any) error {
	body, err := s.raw.Do(ctx, "GET", path, query, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	data, err := io.ReadAll(io.LimitReader(body, maxAnswer)) // to the end, so that the connection can be used again
	if err != nil {
		return err
	}
	return json.Unmarshal(data, to)
}

package overview

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Problems is the managers' list of problems, or a part of it.
type Problems struct {
	List []skepapi.ProblemStatus
	// Complete means that an object without a problem is well. It is false without a leader, and without the list, as on a worker.
	Complete bool
}

// ReadProblems requests the list with get.
func ReadProblems(ctx context.Context, get func(ctx context.Context, path string, answer any) error) (ps Problems, err error) {
	err = get(ctx, "/skep/problems", &ps.List)
	ps.Complete = err == nil && !ps.OfKind(health.NoLeader).Wrong()
	return ps, err
}

// Filter returns the problems for which keep returns true, in a new list.
func (ps Problems) Filter(keep func(*skepapi.ProblemStatus) bool) Problems {
	out := Problems{Complete: ps.Complete}
	for i := range ps.List {
		if keep(&ps.List[i]) {
			out.List = append(out.List, ps.List[i])
		}
	}
	return out
}

// OfKind returns the problems of some kinds.
func (ps Problems) OfKind(kinds ...health.Kind) Problems {
	return ps.Filter(func(p *skepapi.ProblemStatus) bool {
		return slices.ContainsFunc(kinds, func(k health.Kind) bool { return k.Alert() == p.Kind })
	})
}

// OfService returns the problems of a service. That of the gateway also has those of each node's gateway.
func (ps Problems) OfService(id, name string) Problems {
	return ps.Filter(func(p *skepapi.ProblemStatus) bool {
		return p.ServiceID == id || name == cluster.GatewayService && p.Condition == string(health.Gateway)
	})
}

// OfNode returns the problems of a node, without those of its tasks.
func (ps Problems) OfNode(id string) Problems {
	return ps.Filter(func(p *skepapi.ProblemStatus) bool { return p.NodeID == id && p.ServiceID == "" })
}

// WithoutNotes returns the errors and warnings.
func (ps Problems) WithoutNotes() Problems {
	return ps.Filter(func(p *skepapi.ProblemStatus) bool { return p.Severity != skepapi.SeverityNote })
}

// Wrong reports whether there is an error or a warning.
func (ps Problems) Wrong() bool { return len(ps.WithoutNotes().List) > 0 }

// Reasons returns the reasons of the errors and warnings on one line.
func (ps Problems) Reasons() string {
	var all []string
	for _, p := range ps.WithoutNotes().List {
		all = append(all, p.Reason)
	}
	return strings.Join(all, "; ")
}

// Incident is a problem with those that it explains.
type Incident struct {
	skepapi.ProblemStatus
	Consequences []skepapi.ProblemStatus
}

// Incidents groups the problems by their causes. A problem whose cause is not in the list stands alone.
func (ps Problems) Incidents() (all []Incident) {
	index := map[string]int{}
	for _, p := range ps.List {
		if p.Cause == "" {
			index[p.Key()], all = len(all), append(all, Incident{ProblemStatus: p})
		}
	}
	for _, p := range ps.List {
		if i, found := index[p.Cause]; found && p.Cause != "" {
			all[i].Consequences = append(all[i].Consequences, p)
		} else if p.Cause != "" {
			all = append(all, Incident{ProblemStatus: p})
		}
	}
	return all
}

// Add appends a problem that the managers do not list.
func (ps *Problems) Add(severity skepapi.Severity, p cluster.Problem) {
	ps.List = append(slices.Clip(ps.List), skepapi.ProblemStatus{Problem: p, Severity: severity})
}

// WithHost adds what only the doctor of the answering host finds. If the list is not complete, as on a worker, it also adds
// the host's warnings and the nodes that are down.
func (ps Problems) WithHost(nodes []swarm.Node, info system.Info, findings []skepapi.Finding) Problems {
	if !ps.Complete && !ps.OfKind(health.NoLeader).Wrong() {
		for _, n := range nodes {
			if node := NodeOf(n, ps); node.Mark == Bad && !ps.OfNode(n.ID).Wrong() {
				ps.Add(skepapi.SeverityError, cluster.Problem{NodeID: n.ID, Title: "Node " + node.Name + " is " + node.Word, Reason: node.Why})
			}
		}
		for _, w := range info.Warnings {
			ps.Add(skepapi.SeverityWarning, cluster.Problem{Title: info.Name, Reason: strings.TrimPrefix(w, "WARNING: ")})
		}
	}
	for _, f := range findings {
		p := cluster.Problem{Title: info.Name + ": " + f.About, Reason: f.Text, Advice: f.Do}
		switch {
		case f.Condition != "": // the list or the warnings have it
		case f.Level == skepapi.FindingError:
			ps.Add(skepapi.SeverityError, p)
		case f.Level == skepapi.FindingWarning:
			ps.Add(skepapi.SeverityNote, p)
		}
	}
	return ps
}

package overview

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Finding is a result of `skep doctor`.
type Finding struct{ About, Level, Text, Do string }

// Problem is something that is wrong with a node, with the swarm or with the daemon that answers.
type Problem struct {
	Mark   Mark // Bad, or Busy for a warning
	Title  string
	Text   string
	Do     string // what helps; it may be empty
	NodeID string // set if the problem is the status of a node
	// Advice means that only `skep doctor` warns of it: it is about what may go wrong.
	Advice bool
}

// Problems lists what is wrong, nodes first. It leaves out the Conditions of services.
func Problems(nodes []swarm.Node, info system.Info, findings []Finding) (all []Problem) {
	for _, n := range nodes {
		if node := NodeOf(n); node.Mark == Bad {
			all = append(all, Problem{Mark: Bad, Title: node.Name, Text: node.Why, Do: node.Do, NodeID: n.ID})
		}
	}
	const prefix = "WARNING: "
	for _, f := range findings {
		if service, _ := health.ServiceOf(prefix + f.Text); service != "" {
			continue
		}
		p := Problem{Mark: Bad, Title: info.Name + ": " + f.About, Text: f.Text, Do: f.Do}
		switch f.Level {
		case "warning":
			p.Mark, p.Advice = Busy, !slices.Contains(info.Warnings, prefix+f.Text)
			all = append(all, p)
		case "error":
			all = append(all, p)
		}
	}
	for _, w := range info.Warnings {
		service, _ := health.ServiceOf(w)
		text := strings.TrimPrefix(w, prefix)
		if service == "" && !slices.ContainsFunc(all, func(p Problem) bool { return p.Text == text }) {
			all = append(all, Problem{Mark: Busy, Title: info.Name, Text: text})
		}
	}
	return all
}

// Conditions returns the warnings of `info` about services, by their names.
func Conditions(info system.Info) map[string]string {
	all := map[string]string{}
	for _, w := range info.Warnings {
		if service, text := health.ServiceOf(w); service != "" {
			all[service] = strings.TrimPrefix(all[service]+"; "+text, "; ")
		}
	}
	return all
}

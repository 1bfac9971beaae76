package statuscmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/statustext"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// These limits keep the output on one screen.
const (
	maxRows      = 3
	maxIncidents = 5
	maxUnknown   = 8
	maxRisks     = 2 // of a kind
)

type printer struct {
	out io.Writer
	all bool // ignore the limits
}

// line prints a line. The texts may come from users and tasks, so their control characters are replaced.
func (p printer) line(format string, texts ...any) {
	for i, text := range texts {
		texts[i] = sanitize.Line(fmt.Sprint(text))
	}
	fmt.Fprintf(p.out, format+"\n", texts...)
}

// printFirst calls show for the first n elements, and prints the number of the others.
func printFirst[T any](p printer, list []T, n int, indent string, show func(T)) {
	for i, element := range list {
		if i == n && !p.all {
			p.line("%sand %s more: skep status --all", indent, len(list)-n)
			return
		}
		show(element)
	}
}

func (p printer) report(r report) {
	w := tabwriter.NewWriter(p.out, 0, 0, 3, ' ', 0)
	table := printer{w, p.all}
	table.section("Nodes", r.Nodes)
	table.section("Stacks", r.Stacks)
	table.section("Services", r.Services)
	table.section("Sites", r.Sites)
	if table.section("Backups", r.Backups); len(r.Backups) == 0 && len(r.Unknown) == 0 {
		table.line("Backups\tnone")
	}
	table.section("Restores", r.Restores)
	if r.costs != "" {
		table.line("At risk\t%s", r.costs)
	}
	w.Flush()
	p.line("")
	if p.all || r.State != overview.Bad { // an outage needs the screen
		p.risks(r.Risks)
	}

	problems := overview.Problems{List: r.Problems}
	incidents := problems.WithoutNotes().Incidents()
	printFirst(p, incidents, maxIncidents, "", p.incident)
	printFirst(p, r.Unreached, maxRows, "", func(site reach.Result) { site.Print(p.out) })
	if r.Moved != "" && len(r.Unreached) == 0 { // otherwise it is in their advice
		p.line("Note: %s", r.Moved)
	}
	notes := problems.Filter(func(n *skepapi.ProblemStatus) bool {
		return n.Severity == skepapi.SeverityNote && n.Condition != string(health.Unknown) // those are in r.Unknown
	})
	printFirst(p, notes.List, maxRows, "      ", func(n skepapi.ProblemStatus) {
		p.line("Note: %s", n.Title)
		explained := []health.Kind{health.Writes, health.Maintenance, health.Deploy, health.Nightly, health.PortClosed}
		if p.all || slices.Contains(explained, health.Kind(n.Condition)) {
			p.line("      %s", n.Warning)
		}
	})
	printFirst(p, r.Mutes, maxRows, "      ", func(m cluster.Mute) {
		p.line("Note: Alerts of %s are muted for %s", cmp.Or(m.Target, "the whole swarm"), age(time.Until(m.Until)))
	})
	if r.Receivers != nil && *r.Receivers == 0 {
		p.line("Note: No receiver is told of problems. An admin adds one with: skep alert receiver add")
	}
	if r.LastDay != "" {
		p.line("Note: In the last day, %s. See: skep timeline", r.LastDay)
	}
	printFirst(p, r.Unknown, maxUnknown, "         ", func(text string) { p.line("Unknown: %s", text) })
	if n := len(r.unready); n > maxRows && !p.all {
		r.unready = append(r.unready[:maxRows:maxRows], fmt.Sprintf("and %d more", n-maxRows))
	}
	switch {
	case r.State == overview.Bad:
		p.line("%s.", english.Count(len(incidents), "problem"))
	case r.State != overview.Good:
	case len(r.Unreached) > 0:
		p.line("The swarm reports no problem, but this computer does not reach %s.", english.Count(len(r.Unreached), "site"))
	case len(r.erring) > 0:
		p.line("No problem is reported, but many recent answers of %s were errors. See: skep requests", r.erring[0])
	case r.Moved != "":
		p.line("The swarm reports no problem, but its public address may have changed.")
	case len(r.unready) > 0:
		p.line("No problem is reported, but services that are starting or updating may not answer yet: %s.", strings.Join(r.unready, ", "))
	default:
		p.line("Nothing is wrong.")
	}
}

// section prints sorted items. Of a long list it prints the first that need a look, and counts the others by state.
func (p printer) section(title string, items []item) {
	counts, oldest := map[overview.Mark]int{}, map[overview.Mark]string{}
	for i, it := range items {
		if p.all || len(items) <= maxRows || i < maxRows && (it.State == overview.Bad || it.State == overview.Busy) {
			p.line("%s\t%s\t%s\t%s", title, it.State, it.Name, it.Detail)
			title = ""
		} else if counts[it.State]++; !it.Last.IsZero() {
			oldest[it.State] = cmp.Or(oldest[it.State], "the oldest "+it.Detail)
		}
	}
	for _, state := range states() {
		if n := counts[state]; n > 0 {
			p.line("%s\t%s\t%s of %s\t%s", title, state, n, len(items), oldest[state])
			title = ""
		}
	}
}

// risks prints the first risks of each kind, or all with their advice.
func (p printer) risks(all []skepapi.Risk) {
	if len(all) == 0 {
		return
	}
	p.line("If one server is lost:")
	counts, hidden := map[skepapi.RiskKind]int{}, 0
	for _, r := range all {
		if counts[r.Kind]++; p.all {
			p.line("  %s\n    %s", r.Text, r.Advice)
		} else if counts[r.Kind] <= maxRisks {
			p.line("  %s", r.Text)
		} else {
			hidden++
		}
	}
	if hidden > 0 {
		p.line("  and %s more: skep status --all", hidden)
	}
	p.line("")
}

func (p printer) incident(in overview.Incident) {
	p.line("%s: %s (for %s)", strings.ToUpper(string(in.Severity)), in.Title, age(time.Since(in.Since)))
	p.line("  Reason:     %s", in.Reason)
	if in.Check != "" {
		p.line("  Last check: %s", in.Check)
	}
	printFirst(p, in.Consequences, maxRows, "              ", func(c skepapi.ProblemStatus) {
		// A replica that cannot run elsewhere has remedies of its own, such as a restore.
		if p.line("  Leads to:   %s", c.Title); p.all || c.Condition == string(health.Replicas) {
			p.line("              %s", strings.TrimSuffix(c.Reason+statustext.LastCheck+c.Check, statustext.LastCheck))
		}
	})
	p.line("  What to do: %s\n", in.Advice)
}

func age(d time.Duration) string { return strings.ToLower(units.HumanDuration(d)) }

package stack

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/docker/cli/cli/streams"

	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/sanitize"
)

// paint adds colours to text, if the output is a terminal and the environment does not disable
// them.
type paint bool

func painter(out *streams.Out) paint {
	return paint(out.IsTerminal() && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb")
}

const (
	red    = "31"
	green  = "32"
	yellow = "33"
	grey   = "90"
)

func (p paint) in(colour, text string) string {
	if !p || colour == "" || text == "" {
		return text
	}
	return "\x1b[" + colour + "m" + text + "\x1b[0m"
}

var signs = map[deploy.Verb]struct{ sign, colour, done string }{
	deploy.Create: {"+", green, "to create"},
	deploy.Update: {"~", yellow, "to change"},
	deploy.Remove: {"-", red, "to remove"},
	deploy.Keep:   {" ", grey, "as they are"},
}

// printPlan writes the plan for users.
func printPlan(p *deploy.Plan, w io.Writer, paint paint) { printSteps(p, w, paint, printChanges) }

func printSteps(p *deploy.Plan, w io.Writer, paint paint, printFields func(w io.Writer, all []deploy.Change, indent int)) {
	width := 0
	for _, s := range p.Steps {
		width = max(width, len(s.Kind))
	}
	counts := map[deploy.Verb]int{}
	for _, s := range p.Steps {
		if s.Kind == deploy.KindRevision {
			continue
		}
		counts[s.Verb]++
		style := signs[s.Verb]
		line := fmt.Sprintf("%s %-*s  %s", style.sign, width, s.Kind, s.Name)
		for _, remark := range []string{s.Why, s.Warning} {
			if remark != "" {
				line += "  (" + remark + ")"
			}
		}
		fmt.Fprintln(w, paint.in(style.colour, sanitize.Text(line)))
		printFields(w, s.Changes, width)
		p.PrintTranslations(w, s, width+4)
	}
	if !p.Changes() {
		fmt.Fprintf(w, "\nNothing to change in stack %s.\n", p.Stack.Name)
		return
	}
	var sums []string
	for _, v := range []deploy.Verb{deploy.Create, deploy.Update, deploy.Remove, deploy.Keep} {
		if counts[v] > 0 {
			sums = append(sums, fmt.Sprintf("%d %s", counts[v], signs[v].done))
		}
	}
	fmt.Fprintf(w, "\nStack %s: %s.\n", p.Stack.Name, strings.Join(sums, ", "))
}

func printChanges(w io.Writer, all []deploy.Change, indent int) {
	width := 0
	for _, c := range all {
		width = max(width, len(c.Field))
	}
	for _, c := range all {
		fmt.Fprint(w, sanitize.Text(fmt.Sprintf("  %*s  %-*s  %s → %s\n", indent, "", width, c.Field, c.From, c.To)))
	}
}

// printFieldNames is printChanges without the values, for a log that is stored. Any field may have a variable in it.
func printFieldNames(w io.Writer, all []deploy.Change, indent int) {
	for _, c := range all {
		fmt.Fprintf(w, "  %*s  %s\n", indent, "", sanitize.Text(c.Field))
	}
}

// progress shows the state of services on a terminal and updates it in place. It writes nothing if
// the output is not a terminal.
type progress struct {
	out   *streams.Out
	paint paint
	quiet bool
	lines int
	last  string
}

func (p *progress) show(w *deploy.Watcher, names []string) {
	if p.quiet || !p.out.IsTerminal() || os.Getenv("TERM") == "dumb" {
		return
	}
	_, columns := p.out.GetTtySize()
	width, text := 0, []string{}
	for _, n := range names {
		width = max(width, len(n))
	}
	for _, n := range names {
		st := w.State[n]
		colour, note := yellow, cmp.Or(st.Why, st.Now)
		if st.Serves() {
			colour, note = green, "runs"
			if st.Job || st.Ended > 0 {
				note = "complete"
			}
		} else if st.GiveUpAfter != 0 {
			colour = red
		}
		line := fmt.Sprintf("%-*s  %d/%d  %s", width, n, st.Serving, st.Wanted, note)
		if r := []rune(line); columns > 1 && len(r) >= int(columns) {
			line = string(r[:columns-2]) + "…"
		}
		text = append(text, p.paint.in(colour, sanitize.Text(strings.TrimRight(line, " "))))
	}
	if all := strings.Join(text, "\n"); all != p.last {
		p.clear()
		fmt.Fprintln(p.out, all)
		p.lines, p.last = len(text), all
	}
}

// clear removes the shown state.
func (p *progress) clear() {
	if p.lines > 0 {
		fmt.Fprintf(p.out, "\x1b[%dA\x1b[J", p.lines)
	}
	p.lines, p.last = 0, ""
}

package stack

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"

	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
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

var signs = map[skepapi.Verb]struct{ sign, colour, done string }{
	skepapi.Create: {"+", green, "to create"},
	skepapi.Update: {"~", yellow, "to change"},
	skepapi.Remove: {"-", red, "to remove"},
	skepapi.Keep:   {" ", grey, "as they are"},
}

// printPlan writes the plan for users.
func printPlan(p *Deployment, w io.Writer, paint paint) {
	width := 0
	for _, s := range p.Steps {
		width = max(width, len(s.Kind))
	}

	counts := map[skepapi.Verb]int{}
	for _, s := range p.Steps {
		counts[s.Verb]++
		style := signs[s.Verb]
		line := fmt.Sprintf("%s %-*s  %s", style.sign, width, s.Kind, s.Name)
		for _, remark := range []string{s.Why, s.Warning} {
			if remark != "" {
				line += "  (" + remark + ")"
			}
		}
		fmt.Fprintln(w, paint.in(style.colour, sanitize.Text(line)))
		printChanges(w, s.Changes, width)
		for _, line := range p.translations(s) {
			fmt.Fprintf(w, "%*s%s\n", width+4, "", sanitize.Text(line))
		}
	}
	printSource(w, p)
	for _, text := range p.Warnings {
		fmt.Fprintln(w, paint.in(yellow, "Warning:"), sanitize.Line(text))
	}
	for _, r := range p.Risks {
		fmt.Fprintln(w, paint.in(red, "Risk:"), sanitize.Line(r.String()))
	}
	if !p.Changes() && !p.request.Data && len(p.Copied) == 0 {
		fmt.Fprintf(w, "\nNothing to change in stack %s.\n", p.Stack)
		return
	}
	var sums []string
	for _, v := range []skepapi.Verb{skepapi.Create, skepapi.Update, skepapi.Remove, skepapi.Keep} {
		if counts[v] > 0 {
			sums = append(sums, fmt.Sprintf("%d %s", counts[v], signs[v].done))
		}
	}
	fmt.Fprintf(w, "\nStack %s: %s.\n", p.Stack, strings.Join(sums, ", "))
}

func printChanges(w io.Writer, all []skepapi.FieldChange, indent int) {
	width := 0
	for _, c := range all {
		width = max(width, len(c.Field))
	}
	for _, c := range all {
		fmt.Fprint(w, sanitize.Text(fmt.Sprintf("  %*s  %-*s  %s → %s\n", indent, "", width, c.Field, c.From, c.To)))
	}
}

// progress shows the state of services on a terminal and updates it in place. Elsewhere it writes a
// line now and then.
type progress struct {
	out    *streams.Out
	paint  paint
	quiet  bool
	lines  int
	last   string
	logged time.Time // of the last line, without a terminal
}

func (p *progress) show(all []skepapi.ServiceProgress) {
	if p.quiet {
		return
	} else if !p.redraws() {
		p.log(all)
		return
	}
	if len(all) == 0 {
		p.clear()
		return
	}

	_, columns := p.out.GetTtySize()
	width, text := 0, []string{}
	for _, st := range all {
		width = max(width, len(st.Name))
	}
	for _, st := range all {
		colour, note := yellow, cmp.Or(st.Why, st.Now)
		if st.Serves() {
			colour, note = green, "runs"
			if st.Job || st.Ended > 0 {
				note = "complete"
			}
		} else if st.Why != "" {
			colour = red
		}
		line := fmt.Sprintf("%-*s  %d/%d  %s", width, st.Name, st.Serving, st.Wanted, note)
		if r := []rune(line); columns > 1 && len(r) >= int(columns) {
			line = string(r[:columns-2]) + "…"
		}
		text = append(text, p.paint.in(colour, sanitize.Text(strings.TrimRight(line, " "))))
	}
	if shown := strings.Join(text, "\n"); shown != p.last {
		p.clear()
		fmt.Fprintln(p.out, shown)
		p.lines, p.last = len(text), shown
	}
}

// redraws reports whether the output is a terminal on which the progress can be updated in place.
func (p *progress) redraws() bool { return p.out.IsTerminal() && os.Getenv("TERM") != "dumb" }

// log prints a line for each service that does not serve yet, if a line is due.
func (p *progress) log(all []skepapi.ServiceProgress) {
	const logEvery = 30 * time.Second
	if time.Since(p.logged) < logEvery {
		return
	}
	p.logged = time.Now()
	for _, st := range all {
		if !st.Serves() {
			fmt.Fprintf(p.out, "Waiting for %s: %d/%d %s\n", st.Name, st.Serving, st.Wanted, sanitize.Line(cmp.Or(st.Why, st.Now)))
		}
	}
}

func newProgress(docker command.Cli, quiet bool) *progress {
	return &progress{out: docker.Err(), paint: painter(docker.Err()), quiet: quiet, logged: time.Now()}
}

// clear removes the shown state.
func (p *progress) clear() {
	if p.lines > 0 {
		fmt.Fprintf(p.out, "\x1b[%dA\x1b[J", p.lines)
	}
	p.lines, p.last = 0, ""
}

package migrations

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// The beginnings of the lines that earlier releases have added to the reason of a failure.
const (
	restoreAdvice  = "if its migration has harmed data, "
	rolledBack     = "the stack was rolled back to revision "
	notRolledBack  = "the stack was not rolled back: "
	rollbackFailed = "the rollback to revision "
)

// splitReason separates what skep has observed of a deploy from what may be the output of a task. It leaves out the
// lines that are now made when a revision is shown.
func splitReason(stack, reason string) (detail, output string) {
	reason, _, _ = strings.Cut(reason, "\n"+rollbackFailed)
	if strings.HasPrefix(reason, rollbackFailed) {
		_, reason, _ = strings.Cut(reason, ": ")
	}

	lines := slices.DeleteFunc(strings.Split(reason, "\n"), func(line string) bool { return hasPrefix(line, restoreAdvice, rolledBack) })
	objection := ""
	if last := len(lines) - 1; last > 0 && strings.HasPrefix(lines[last], notRolledBack) {
		lines, objection = lines[:last], "\n"+lines[last]
	}

	observed, checked, _ := strings.Cut(strings.Join(lines, "\n"), statustext.LastCheck)
	lines = strings.Split(observed, "\n")
	own := ownLines(stack, lines)
	printed := append(slices.Clone(lines[own:]), checked)

	return strings.Join(lines[:own], "\n") + objection, strings.Trim(strings.Join(printed, "\n"), "\n")
}

// ownLines returns how many lines at the start of a reason are known to be those of skep. The first one always is.
func ownLines(stack string, lines []string) int {
	service := stack + "_"
	n := 1
	for n < len(lines) && hasPrefix(lines[n], service, "service "+service, "job "+service, "the update of service "+service) {
		n++
	}

	return n
}

func hasPrefix(text string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
}

// removeTaskOutput returns the writes that remove the output of tasks from the timeline and from alerts, to which earlier
// releases have copied the reasons of deploys. It leaves the texts alone that may have been made from revisions.
func removeTaskOutput(v store.View) (todo reconcile.Todo) {
	if len(store.Revisions.List(v)) > 0 {
		return nil
	}

	for _, old := range store.Timeline.List(v) {
		e := *old
		e.Detail = withoutOutput(e.Stack, e.Detail, e.Kind == cluster.HappenedDeploy || quotesDeploy(e.Condition))
		if e.Detail != old.Detail {
			todo.Add(store.Timeline.Update(&e))
		}
	}

	for _, old := range store.Alerts.List(v) {
		a := *old
		a.Reason = withoutOutput(a.Stack, a.Reason, quotesDeploy(a.Kind))
		if a.Reason != old.Reason {
			todo.Add(store.Alerts.Update(&a))
		}
	}

	return todo
}

// quotesDeploy reports whether a kind of condition or alert had the reason of a deploy.
func quotesDeploy(kind string) bool {
	return slices.ContainsFunc([]health.Kind{health.Deploy, health.DeploySlow, health.Commit}, func(k health.Kind) bool {
		return kind == string(k) || kind == k.Alert()
	})
}

// withoutOutput removes the output of a task from a text on one line. ofDeploy means that it has the lines of a deploy's
// reason, with semicolons between them.
func withoutOutput(stack, text string, ofDeploy bool) string {
	observed, _, _ := strings.Cut(text, statustext.LastCheck)
	if !ofDeploy {
		return observed
	}

	lines := strings.Split(observed, "; ")
	lines = lines[:ownLines(stack, lines)]
	if at := strings.LastIndex(text, "; "+rolledBack); at >= 0 {
		line, _, _ := strings.Cut(text[at+len("; "):], "; ")
		lines = append(lines, line)
	}

	return strings.Join(lines, "; ")
}

package revision

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

// The sentences about a revision are made when they are shown, since they depend on what has happened since.

// Title says what a revision is, as in "commit 1a2b3c4" or "back to 3".
func Title(r *cluster.Revision) string {
	if c := r.Copy; c != nil && r.Cause != cluster.ByCommit {
		return copyTitle(c)
	}

	switch r.Cause {
	case cluster.ByPromotion:
		return fmt.Sprintf("promotion of %s %d", r.Promotes.Stack, r.Promotes.Number)
	case cluster.ByRollback, cluster.ByAutoRollback:
		if len(r.Restores) > 0 {
			return fmt.Sprintf("back to %d with its data", r.BackTo)
		}
		return fmt.Sprint("back to ", r.BackTo)
	case cluster.ByRestart:
		return "restart"
	case cluster.ByValues:
		return strings.TrimSuffix("values: "+strings.Join(r.Values, ", "), ": ")
	case cluster.ByCommit:
		return fmt.Sprintf("commit %.7s", r.Commit.ID)
	}

	return "by hand"
}

func copyTitle(c *cluster.DataCopy) string {
	title := "copy of " + c.From
	if c.Cleans {
		title = "cleaned " + title
	}
	if !c.Time.IsZero() {
		title += " as of " + c.Time.UTC().Format(cluster.BackupTime)
	}

	return title
}

// Who returns the client that has asked for a revision, "git" for a push, or "skep" for an undo or a check.
func Who(r *cluster.Revision) string {
	if r.Cause == cluster.ByAutoRollback || r.Cause == cluster.ByCopy && r.Who == "" {
		return "skep"
	}

	return cmp.Or(r.Who, "git")
}

// Status returns the phase of a revision for users, who would not call a cancelled one failed.
func Status(r *cluster.Revision) string {
	if r.FailedWith(cluster.FailedCancelled) {
		return "cancelled"
	}

	return string(r.Phase)
}

// Explain returns the lines that say why a revision has failed and what has become of it, why it is held, what it waits
// for, or what its checks have found. The commands that may help come last. They have nothing that a task has printed.
func Explain(h cluster.History, r *cluster.Revision) []string {
	return slices.Concat(facts(h, r), remedies(h, r))
}

// promotions returns a line about the stacks to which a revision was promoted, or none.
func promotions(r *cluster.Revision) []string {
	var targets []string
	for _, to := range r.PromotedTo {
		targets = append(targets, fmt.Sprintf("%s %d", to.Stack, to.Number))
	}
	if targets == nil {
		return nil
	}

	return []string{"promoted to " + strings.Join(targets, ", ")}
}

// Replacement says which rollback or promotion a pushed commit has replaced. It returns "" if there is none.
func Replacement(h cluster.History, r *cluster.Revision) string {
	chosen := h.Find(func(x *cluster.Revision) bool {
		changesCode := x.Cause != cluster.ByRestart && x.Cause != cluster.ByValues && x.Cause != cluster.ByAutoRollback
		stayed := x.Applied && x.RolledBackBy == 0

		return x.Number < r.Number && changesCode && stayed
	})

	pushed := r.Cause == cluster.ByCommit && r.Who == ""
	if !pushed || !r.Applied || r.RolledBackBy != 0 {
		return ""
	}

	switch chosen.Cause {
	case cluster.ByRollback:
		return fmt.Sprintf("it has replaced the rollback to revision %d", chosen.BackTo)
	case cluster.ByPromotion:
		return fmt.Sprintf("it has replaced the promotion of %s %d", chosen.Promotes.Stack, chosen.Promotes.Number)
	}

	return ""
}

func facts(h cluster.History, r *cluster.Revision) []string {
	if text := Replacement(h, r); text != "" {
		return append(outcome(h, r), text)
	}

	return outcome(h, r)
}

func outcome(h cluster.History, r *cluster.Revision) []string {
	switch {
	case r.Failure != nil:
		return explainFailure(h, r)
	case r.Phase == cluster.Blocked:
		return []string{"it is blocked by these risks:" + RiskLines(r.Blocked)}
	case r.Waits != "":
		return []string{"it waits for " + r.Waits}
	case r.Phase.Serves() && Irreversible(r):
		return slices.Concat(r.Unanswered, r.Remarks, []string{"its migration cannot be undone, since no backup was made before it"})
	}

	return slices.Concat(r.Unanswered, r.Remarks)
}

// ExplainInLine is Explain on one line.
func ExplainInLine(h cluster.History, r *cluster.Revision) string { return inLine(Explain(h, r)) }

// Result is ExplainInLine without the commands, for lists and for what is stored. They are right only until the next deploy.
func Result(h cluster.History, r *cluster.Revision) string {
	return inLine(slices.Concat(facts(h, r), promotions(r)))
}

func inLine(lines []string) string {
	text := strings.Join(lines, "\n")
	return strings.Join(strings.Fields(strings.NewReplacer(":\n", ": ", "\n", "; ").Replace(text)), " ")
}

// Restorable reports whether a revision has begun a migration that a rollback with data can undo.
func Restorable(h cluster.History, r *cluster.Revision) bool {
	hasTarget := slices.ContainsFunc(h, func(x *cluster.Revision) bool { return x.Number < r.Number && x.HasServed() })
	return hasTarget && r.BackedUp() && r.MigrationBegan()
}

// Irreversible reports whether a revision has migrated data of which it has no restore point.
func Irreversible(r *cluster.Revision) bool {
	return r.Migrates && r.Applied && !r.BackedUp() && r.BackTo == 0 && r.Copy == nil && r.Number > 1
}

// RiskLines returns an indented line for each risk, each after a line break.
func RiskLines(all []cluster.Risk) (lines string) {
	for _, r := range all {
		lines += "\n  " + sanitize.Line(r.String())
	}

	return lines
}

func explainFailure(h cluster.History, r *cluster.Revision) []string {
	lines := []string{r.Failure.Detail}

	if Restorable(h, r) && h.Reverted(r) {
		lines = append(lines, "the data has been restored")
	}

	if r.RolledBackBy != 0 {
		lines = append(lines, explainUndo(h, h.Get(r.RolledBackBy))...)
		if len(r.Values) > 0 && h.Live().Number == r.RolledBackBy {
			lines = append(lines, ExplainUndoneValues(r.Values))
		}
		return lines
	}
	if reason := stayReasons[r.Failure.Stays]; reason != "" {
		lines = append(lines, "the stack was not rolled back: "+reason)
	}

	return lines
}

// remedies returns the commands for a failed revision, the one that loses no writes first.
func remedies(h cluster.History, r *cluster.Revision) (lines []string) {
	if r.Failure == nil || r.Failure.Stays == cluster.StaysFirst || h.Reverted(r) {
		return nil
	}

	stillRuns := r.FailedWith(cluster.FailedRegression) && r.RolledBackBy == 0 && h.Live().Number == r.Number
	if stillRuns && r.Failure.Stays != cluster.StaysByUser {
		lines = append(lines, "'skep stack rollback "+r.Stack+"' returns to the former version, and keeps the data")
	}
	if r.Failure.Stays == cluster.StaysMigrated && stillRuns {
		lines = append(lines, "with update_config.failure_action: rollback, skep does that by itself")
	}

	overtaken := h.Find(func(x *cluster.Revision) bool {
		return x.Phase.Serves() && x.BackTo == 0 && x.Cause != cluster.ByRestart
	}).Number > r.Number
	if Restorable(h, r) && !overtaken {
		lines = append(lines, "if its migration has harmed data, 'skep stack rollback --data "+r.Stack+"' restores it, without the later writes")
	}

	return lines
}

// ExplainUndoneValues says what an undo has done to the values with some names.
func ExplainUndoneValues(names []string) string {
	return "the former values of " + strings.Join(names, ", ") + " still run, and the new ones are pending"
}

var stayReasons = map[cluster.StayReason]string{
	cluster.StaysAsked:      "its files have another failure_action",
	cluster.StaysEarlier:    "that service had failed before, and this revision has not changed it",
	cluster.StaysFewClients: "only one or two clients have got these errors, and may have caused them",
	cluster.StaysNewVolume:  "a service would lose what it has written to its new volume",
	cluster.StaysMigrated:   "the former version may not fit the data, which a hook or job may have migrated",
}

func explainUndo(h cluster.History, undo *cluster.Revision) []string {
	switch {
	case undo.Failure != nil:
		return []string{fmt.Sprintf("the rollback to revision %d failed too: %s", undo.BackTo, undo.Failure.Detail)}
	case undo.Phase.Serves():
		text := fmt.Sprint("the stack was rolled back to revision ", undo.BackTo)
		if h.Get(undo.BackTo).Phase == cluster.Failed {
			text += ", which had failed too"
		}
		if undo.SiteDown {
			text += ", but " + strings.Join(undo.Unanswered, "; ")
		}
		return append(slices.Clip(undo.Warnings), text)
	case undo.Phase.UnderWay():
		return []string{fmt.Sprintf("the stack is being rolled back to revision %d", undo.BackTo)}
	}

	return nil
}

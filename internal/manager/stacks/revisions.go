package stacks

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// revisions returns the configs that store revisions by the names of their stacks, the newest last.
func revisions(v store.View) map[string][]*cluster.Config {
	byStack := map[string][]*cluster.Config{}
	for _, c := range store.Configs.List(v) {
		// Only a client with rights for the stack can give a config this name.
		if stack := c.Spec.Labels[cluster.LabelStack]; stack != "" && c.Spec.Name == cluster.RevisionName(stack, numberOf(c)) {
			byStack[stack] = append(byStack[stack], c)
		}
	}
	for _, all := range byStack {
		slices.SortFunc(all, func(a, b *cluster.Config) int { return cmp.Compare(numberOf(a), numberOf(b)) })
	}
	return byStack
}

func numberOf(revision *cluster.Config) int {
	n, _ := strconv.Atoi(revision.Spec.Labels[labels.StackRevision]) // checked when it was written
	return n
}

// deployOf returns the last deploy of a revision. The revision's label decides if no deploy is recorded, or if one has
// served or failed and a later attempt came to no verdict. s may be nil.
func deployOf(s *cluster.Stack, revision *cluster.Config) cluster.Deploy {
	marked := cmp.Or(cluster.Outcome(revision.Spec.Labels[labels.StackOutcome]), cluster.OutcomeServed)
	for _, d := range cmp.Or(s, &cluster.Stack{}).Deploys {
		if d.ConfigID == revision.ID && (d.Outcome.Pending() || d.Outcome == marked || marked == cluster.OutcomeUnfinished) {
			return d
		}
	}
	return cluster.Deploy{Revision: numberOf(revision), ConfigID: revision.ID, Outcome: marked, Started: revision.CreatedAt}
}

package dashboard

import (
	"context"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// nodeData says what the loss of a node would cost, or has cost.
type nodeData struct {
	Cost  string
	Lines []string
	// Recoverable means that a lost volume of the node has a copy.
	Recoverable bool
}

// dataOf returns the data at risk on a node. It is zero if the node has no kept volumes, or the managers do not answer.
func dataOf(ctx context.Context, v *visit, nodeID string) (d nodeData) {
	all, _ := read[[]skepapi.Loss](ctx, v.source, "/skep/losses")

	for _, l := range all {
		if l.NodeID == nodeID {
			d.Cost, d.Lines = advice.CostOfNode(all, nodeID), append(d.Lines, advice.Recovery(l))
			d.Recoverable = d.Recoverable || l.Lost && l.Source != ""
		}
	}

	return d
}

// recoverNode recovers the services of a lost node.
func recoverNode(ctx context.Context, v *visit) (*change, error) {
	n, err := v.findNode(ctx)
	if err != nil {
		return nil, err
	}

	var plan skepapi.NodeRecovery
	route := "/skep/nodes/" + n.ID + "/recover"
	if err := v.call(ctx, "POST", route, nil, skepapi.RecoverRequest{DryRun: true}, &plan); err != nil {
		return nil, err
	}
	if plan.Oldest().IsZero() {
		return nil, errs.Conflictf("%s", advice.Recovery(plan.Losses[0]))
	}

	name := n.Description.Hostname
	c := &change{
		Title: "Recover " + name, Button: "Recover", Danger: true, Commands: equivalentCommand("node", "recover", name),
		Warning: "The services start on other nodes, without some of what they wrote after " + plan.Oldest().UTC().Format(cluster.BackupTime) +
			". If you wait for " + name + " instead, nothing is lost.",
	}
	for _, l := range plan.Losses {
		c.Notes = append(c.Notes, advice.Recovery(l))
	}
	if len(plan.Losses) > 1 {
		c.Notes = append(c.Notes, advice.DifferentMoments)
	}

	c.apply = func(ctx context.Context) ([]string, error) {
		return nil, v.call(ctx, "POST", route, nil, skepapi.RecoverRequest{NotBefore: plan.Oldest()}, &skepapi.NodeRecovery{})
	}

	return c, nil
}

package nodes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/nodes/reboot"
	"github.com/skep-dev/skep/internal/manager/services/schedule"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

const maxSettle = 24 * time.Hour

// Reboots returns the state of each node's reboot.
func (a *API) Reboots(ctx context.Context) ([]skepapi.RebootStatus, error) {
	return calls.Ask(ctx, a.calls, "reboots", none{}, a.reboots)
}

func (a *API) reboots(context.Context, none) ([]skepapi.RebootStatus, error) {
	return statuses(reboot.Order(a.calls.Store.View().Nodes(), "")), nil
}

func statuses(nodes []*cluster.Node) []skepapi.RebootStatus {
	all := make([]skepapi.RebootStatus, len(nodes))
	for i, n := range nodes {
		r := n.Reboot
		all[i] = skepapi.RebootStatus{
			NodeID: n.ID, Node: n.Hostname(), Needed: n.Boot.Outdated, Phase: r.Phase, Waits: r.Waits, Err: r.Err, Completed: r.Completed,
		}
	}
	return all
}

// Reboot queues nodes. A node that is already queued or rebooting only gets the request's options.
func (a *API) Reboot(ctx context.Context, req skepapi.RebootRequest) (skepapi.RebootPlan, error) {
	return calls.Ask(ctx, a.calls, "reboot.request", req, a.request)
}

func (a *API) request(ctx context.Context, req skepapi.RebootRequest) (plan skepapi.RebootPlan, err error) {
	if req.All == (len(req.Nodes) > 0) {
		return plan, errs.Invalidf("name the nodes to reboot, or use --all")
	}
	if req.Settle < 0 || req.Settle > maxSettle {
		return plan, errs.Invalidf("--settle must be between 0 and 24h, not %v", req.Settle)
	}
	ids := map[string]bool{}
	for _, ref := range slices.Compact(slices.Sorted(slices.Values(req.Nodes))) {
		n, err := a.find(ctx, ref)
		if err != nil {
			return plan, err
		}
		ids[n.ID] = true
	}
	err = a.calls.Edit(ctx, func(v store.View) (changes []store.Change, err error) {
		nodes, err := selectNodes(v, req, ids)
		if err != nil {
			return nil, err
		}
		if plan = planFor(v, reboot.Order(nodes, a.self)); req.DryRun {
			return nil, nil
		}
		for _, old := range nodes {
			n := *old
			if n.Reboot.Phase == cluster.RebootNone {
				n.Reboot = cluster.Reboot{Phase: cluster.RebootQueued, Since: time.Now().UTC(), BootID: n.Boot.ID, Completed: n.Reboot.Completed}
			}
			n.Reboot.Automatic, n.Reboot.Force, n.Reboot.Settle = false, req.Force, req.Settle
			n.Reboot.All = n.Reboot.All || req.All
			changes = append(changes, store.Nodes.Update(&n))
		}
		return changes, nil
	})
	return plan, err
}

// selectNodes returns the nodes of a request, or why it is refused.
func selectNodes(v store.View, req skepapi.RebootRequest, ids map[string]bool) (nodes []*cluster.Node, err error) {
	// Repeated during a round, --all follows that round and does not reboot its first nodes again.
	follows := slices.ContainsFunc(v.Nodes(), func(n *cluster.Node) bool { return n.Reboot.Phase != cluster.RebootNone && n.Reboot.All })
	for _, n := range v.Nodes() {
		lost, refusal := n.Down() && !n.Reboot.Begun(), advice.RebootRefusal(n, v.Cluster())
		switch {
		case n.Reboot.Err != "":
			return nil, errs.Conflictf("the last reboot of node %s failed: %s. When that is repaired, run 'skep node reboot --cancel' "+
				"to allow reboots again", n.Hostname(), n.Reboot.Err)
		case lost && ids[n.ID]:
			return nil, errs.Conflictf("node %s is down", n.Hostname())
		case lost && !n.Departed() && n.Description != nil && !req.Force:
			return nil, errs.Conflictf("node %s is down, so the swarm may not do without another: bring it back or remove it first, "+
				"or use --force", n.Hostname())
		case lost, !req.All && !ids[n.ID], req.All && follows && n.Reboot.Phase == cluster.RebootNone && n.Reboot.All:
		case refusal != "":
			return nil, errs.Conflictf("%s", refusal)
		default:
			nodes = append(nodes, n)
		}
	}
	return nodes, nil
}

// planFor describes the reboot of nodes.
func planFor(v store.View, nodes []*cluster.Node) skepapi.RebootPlan {
	plan := skepapi.RebootPlan{Nodes: statuses(nodes), Outages: []string{}}
	add := func(format string, args ...any) { plan.Outages = append(plan.Outages, fmt.Sprintf(format, args...)) }
	if !sparesManager(v) && slices.ContainsFunc(nodes, func(n *cluster.Node) bool { return n.Manager != nil }) {
		plan.LosesQuorum = true
		add("While a manager reboots, the swarm has no leader: nothing is deployed or replaced, and no alert may tell you if it does not return.")
	}
	for _, n := range nodes {
		for _, f := range n.Floats {
			add("The open connections to %s end when it moves from %s.", f.Addr(), n.Hostname())
		}
	}
	stranded, routes := schedule.Stranded(time.Now(), v), v.Routes()
	var fixed []string
	for _, s := range v.Services() {
		fixed = append(fixed, fixedNames(v, routes[s.ID])...)
		tasks := replicasOf(v, s)
		if !slices.ContainsFunc(tasks, func(t *cluster.Task) bool { return slices.Contains(nodes, v.Node(t.NodeID)) }) {
			continue
		}
		switch t, node := tasks[0], v.Node(tasks[0].NodeID).Hostname(); {
		case !onOneNode(tasks):
			if t.Slot > 0 && slot.Stays(v, t) {
				add("%s lacks a replica while its node reboots. If that is a database's primary, writes pause.", s.Spec.Name)
			}
		case slot.Stays(v, t):
			add("%s stops while %s reboots, since its data stays there.", s.Spec.Name, node)
		case t.Slot == 0 || stranded[t.ID].Reason != "":
			add("%s stops while %s reboots, since no other node can run it.", s.Spec.Name, node)
		case len(tasks) == 1 && !slot.MovesStartFirst(s):
			add("%s stops briefly when it moves, since its only replica stops before the next one starts.", s.Spec.Name)
		}
	}
	if fixed = slices.Compact(slices.Sorted(slices.Values(fixed))); len(fixed) > 0 && len(v.Nodes()) > 1 {
		add("Clients of %s fail if DNS sends them to a node that reboots: see --records of 'skep gateway update'.", firstOf(fixed))
	}
	return plan
}

// firstOf lists up to three names.
func firstOf(names []string) string {
	if len(names) > 3 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:3], ", "), len(names)-3)
	}
	return strings.Join(names, ", ")
}

// CancelReboots clears failures, and the reboots that no host has been told of. It returns the former states of those nodes.
func (a *API) CancelReboots(ctx context.Context) ([]skepapi.RebootStatus, error) {
	return calls.Ask(ctx, a.calls, "reboot.cancel", none{}, a.cancel)
}

func (a *API) cancel(ctx context.Context, _ none) (canceled []skepapi.RebootStatus, err error) {
	err = a.calls.Edit(ctx, func(v store.View) (changes []store.Change, _ error) {
		nodes := slices.DeleteFunc(reboot.Order(v.Nodes(), a.self), func(n *cluster.Node) bool {
			return n.Reboot.Err == "" && n.Reboot.Phase != cluster.RebootQueued && n.Reboot.Phase != cluster.RebootWithdrawing
		})
		for _, old := range nodes {
			n := *old
			n.Reboot = cluster.Reboot{Completed: n.Reboot.Completed, Canceled: time.Now().UTC()}
			changes = append(changes, store.Nodes.Update(&n))
		}
		canceled = statuses(nodes)
		return changes, nil
	})
	return canceled, err
}

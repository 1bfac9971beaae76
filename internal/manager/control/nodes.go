package control

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

type removeNode struct {
	Ref   string
	Force bool
}

// Nodes implements the calls about nodes.
type Nodes struct {
	// DiskErrors returns why nodes cannot write to their disks, by node id. It may be nil.
	DiskErrors func() map[string]string

	calls *calls.Table
	store *store.Store
	raft  Raft
}

// List lists the nodes. Without a leader, the state of all that were not down is unknown.
func (a *Nodes) List(ctx context.Context, f Filters) ([]swarm.Node, error) {
	return calls.Ask(ctx, a.calls, "nodes", listReq{f}, a.list)
}

func (a *Nodes) list(_ context.Context, r listReq) ([]swarm.Node, error) {
	f := r.Filters
	if err := filters.Check(f, filters.Nodes); err != nil {
		return nil, err
	}
	for role := range f["role"] {
		if role != string(swarm.NodeRoleManager) && role != string(swarm.NodeRoleWorker) {
			return nil, errs.Invalidf("Invalid role filter: '%s'", role)
		}
	}
	for m := range f["membership"] {
		if m != "accepted" && m != "pending" {
			return nil, errs.Invalidf("Invalid membership filter: '%s'", m)
		}
	}
	members, leads, disks := a.members(), a.raft.IsLeader(), a.diskErrors()
	var out []swarm.Node
	for _, n := range a.store.View().Nodes() {
		var engine map[string]string
		if n.Description != nil {
			engine = n.Description.Engine.Labels
		}
		if filters.Prefixed(f, "id", n.ID) && filters.Prefixed(f, "name", hostname(n), n.Spec.Name) && filters.Exact(f, "role", string(n.Spec.Role)) &&
			filters.Exact(f, "membership", "accepted") && filters.Labels(f, "label", engine) && filters.Labels(f, "node.label", n.Spec.Labels) {
			out = append(out, showNode(n, members, leads, disks[n.ID]))
		}
	}
	return out, nil
}

// showNode returns a node for clients. A manager that does not lead only answers if it reaches no leader, and then cannot
// confirm that other hosts are up.
func showNode(n *cluster.Node, members map[string]raftlog.Member, leads bool, diskError string) swarm.Node {
	out := nodeAPI(n, members)
	if n.TooOld() && !n.Down() {
		out.Status.Message = "skep is older than " + cluster.PreviousRelease + ": finish the upgrade"
	}
	if diskError != "" && !n.Down() {
		out.Status.Message = diskError
		if m := out.ManagerStatus; m != nil && !m.Leader { // it does not count towards the quorum
			m.Reachability = swarm.ReachabilityUnreachable
		}
	}
	if leads {
		return out
	}
	if out.Status.State == swarm.NodeStateReady {
		out.Status.State, out.Status.Message = swarm.NodeStateUnknown, "the swarm has no leader"
	}
	if m := out.ManagerStatus; m != nil && m.Reachability != swarm.ReachabilityReachable {
		m.Reachability = swarm.ReachabilityUnknown
	}
	return out
}

// Counts returns the number of nodes, and how many of them are managers.
func (a *Nodes) Counts() (nodes, managers int) {
	for _, n := range a.store.View().Nodes() {
		nodes++
		if n.Spec.Role == swarm.NodeRoleManager {
			managers++
		}
	}
	return nodes, managers
}

func (a *Nodes) members() map[string]raftlog.Member {
	out := map[string]raftlog.Member{}
	for _, member := range a.raft.Members() {
		out[member.ID] = member
	}
	return out
}

func (a *Nodes) diskErrors() map[string]string {
	if a.DiskErrors == nil {
		return nil
	}
	return a.DiskErrors()
}

// Get returns a node.
func (a *Nodes) Get(ctx context.Context, ref string) (swarm.Node, error) {
	return calls.Ask(ctx, a.calls, "node", refReq{ref}, a.get)
}

func (a *Nodes) get(_ context.Context, r refReq) (swarm.Node, error) {
	n, err := findNode(a.store.View(), r.Ref)
	if err != nil {
		return swarm.Node{}, err
	}
	return showNode(n, a.members(), a.raft.IsLeader(), a.diskErrors()[n.ID]), nil
}

// Update changes the spec of a node. It does not demote a manager if the group would lose its
// quorum.
func (a *Nodes) Update(ctx context.Context, ref string, version uint64, spec swarm.NodeSpec) error {
	_, err := calls.Ask(ctx, a.calls, "node.update", updateReq[swarm.NodeSpec]{ref, version, spec}, a.update)
	return err
}

func (a *Nodes) update(ctx context.Context, r updateReq[swarm.NodeSpec]) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		n, err := a.updated(ctx, v, r)
		if err != nil {
			return nil, err
		}
		return []store.Change{store.Nodes.Update(n)}, nil
	})
}

// updated returns a node after an update.
func (a *Nodes) updated(ctx context.Context, v store.View, r updateReq[swarm.NodeSpec]) (*cluster.Node, error) {
	old, err := findNode(v, r.Ref)
	if err != nil {
		return nil, err
	}
	spec := r.Spec
	if spec.Role == "" {
		spec.Role = old.Spec.Role
	}
	if spec.Role != swarm.NodeRoleManager && spec.Role != swarm.NodeRoleWorker {
		return nil, errs.Invalidf("invalid Role: %q", string(spec.Role))
	}
	if spec.Availability == "" {
		spec.Availability = old.Spec.Availability
	}
	if spec.Availability, err = cluster.ParseAvailability(spec.Availability); err != nil {
		return nil, err
	}
	if err := nodeViolations(&spec).beyond(nodeViolations(old.Spec)); err != nil {
		return nil, err
	}
	if err := labels.Check(labels.Node, spec.Labels, old.Spec.Labels); err != nil {
		return nil, err
	}
	if stale(r.Version, old.SpecVersion, old.Version) {
		return nil, outOfSequence()
	}
	if old.Spec.Role == swarm.NodeRoleManager && spec.Role == swarm.NodeRoleWorker {
		if err := a.checkDemotion(ctx, v, old); err != nil {
			return nil, err
		}
	}
	n := *old
	n.Spec = &spec
	return &n, nil
}

func nodeViolations(s *swarm.NodeSpec) violations {
	found := checkEachLabel(s.Labels)
	if len(s.Name) > 255 {
		found.add(invalid("name must be 255 characters or fewer, not %d", len(s.Name)))
	}
	return found
}

func (a *Nodes) checkDemotion(ctx context.Context, v store.View, n *cluster.Node) error {
	managers := 0
	for _, o := range v.Nodes() {
		if o.Spec.Role == swarm.NodeRoleManager {
			managers++
		}
	}
	if managers == 1 {
		return precondition("attempting to demote the last manager of the swarm")
	}
	if _, member := a.members()[n.ID]; !member {
		return errs.NotFoundf("rpc error: code = NotFound desc = can't find manager in raft memberlist")
	}
	return a.raft.CheckRemove(ctx, n.ID)
}

// demotionWait limits how long Remove waits for a demotion, which usually takes some
// milliseconds.
const demotionWait = 10 * time.Second

// Remove removes a node. Its certificate is refused until it expires. A manager can be removed
// as soon as it is demoted: Remove waits until it has left the Raft group.
func (a *Nodes) Remove(ctx context.Context, ref string, force bool) error {
	_, err := calls.Ask(ctx, a.calls, "node.remove", removeNode{ref, force}, a.remove)
	return err
}

func (a *Nodes) remove(ctx context.Context, r removeNode) (none, error) {
	a.awaitDemotion(ctx, r.Ref)
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		n, err := findNode(v, r.Ref)
		if err != nil {
			return nil, err
		}
		if a.inRaft(n) {
			return nil, precondition("node %s is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal", n.ID)
		}
		if n.Status.State == swarm.NodeStateReady && !r.Force {
			return nil, precondition("node %s is not down and can't be removed", n.ID)
		}
		c := *v.Cluster()
		forgetNode(&c, n, time.Now())
		c.SpecVersion = c.UserVersion()
		return []store.Change{store.Nodes.Delete(n), store.PutCluster(&c)}, nil
	})
}

// awaitDemotion waits while a node that is demoted is still in the Raft group.
func (a *Nodes) awaitDemotion(ctx context.Context, ref string) {
	wake, stop := a.store.Watch(store.KindNode)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, demotionWait)
	defer cancel()
	for {
		if n, err := findNode(a.store.View(), ref); err != nil || n.Spec.Role == swarm.NodeRoleManager || !a.inRaft(n) {
			return
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return
		}
	}
}

func (a *Nodes) inRaft(n *cluster.Node) bool {
	_, member := a.members()[n.ID]
	return member || n.Manager != nil
}

// forgetNode adds a removed node to RemovedNodes until its certificates have expired, including
// one that may have been issued just now.
func forgetNode(c *cluster.Cluster, n *cluster.Node, now time.Time) {
	expires := now.Add(c.Spec.CAConfig.NodeCertExpiry + time.Hour)
	if n.CertificateEnds.After(expires) { // issued with an earlier, longer validity
		expires = n.CertificateEnds
	}
	expiries := map[string]time.Time{n.ID: expires}
	for id, expiry := range c.RemovedNodes {
		if expiry.After(now) {
			expiries[id] = expiry
		}
	}
	c.RemovedNodes = expiries
	c.Gossip.Stale = true // replace the gossip key, which the removed node knows
}

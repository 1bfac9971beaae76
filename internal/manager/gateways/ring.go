package gateways

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// checkedPeers is how many gateways a node checks. With two, one broken path between nodes is not taken for a closed port.
const checkedPeers = 2

// ring holds the last results of each node's checks in the leader's memory.
type ring struct {
	mu     sync.Mutex
	byNode map[string]checkReport
}

type checkReport struct {
	at      time.Time
	results []check
}

// check is a feed.Check of the gateway on a node.
type check struct {
	feed.Check
	node string
}

func (c check) target() cluster.NodeAddr { return cluster.NodeAddr{NodeID: c.node, Addr: c.Addr} }

// published reports whether the check connects to an address that visitors use.
func (c check) published() bool { return c.Kind == feed.CheckPublished || c.Kind == feed.CheckGateway }

// checks records the results of a node, as far as it was asked for them, and returns its next checks.
func (a *API) checks(ctx context.Context, call nodeapi.GatewayCall[[]feed.Check]) (next []feed.Check, err error) {
	v, report := a.calls.Store.View(), checkReport{at: time.Now()}
	a.requests.coverage.addChecks(call.Node, report.at)
	for _, c := range checksOf(v, call.Node) {
		next = append(next, c.Check)
		if i := slices.IndexFunc(call.Body, func(r feed.Check) bool { return r.Task == c.Task && r.Addr == c.Addr && r.Kind == c.Kind }); i >= 0 {
			c.Failed = call.Body[i].Failed
			report.results = append(report.results, c)
		}
	}
	reached, changes := reachedBy(v, v.Node(call.Node), report.results)
	// A node without its own link reaches nobody.
	offline := slices.ContainsFunc(report.results, func(c check) bool { return c.Kind == feed.CheckLink && c.Failed })
	report.results = slices.DeleteFunc(report.results, func(c check) bool {
		neverReached := c.Kind != feed.CheckLink && !slices.Contains(reached, c.target())
		cutOff := offline && c.published()
		return c.Failed && (neverReached || cutOff)
	})
	a.ring.mu.Lock()
	if !slices.Equal(a.ring.byNode[call.Node].results, report.results) {
		a.signal()
	}
	a.ring.byNode[call.Node] = report
	a.ring.mu.Unlock()
	for _, change := range append(changes, a.recordVisits(v, call.Node, call.Body, report.at)...) {
		_ = a.raft.Propose(ctx, change) // after an error, the next result makes the same change
	}
	return append(next, a.visits.assign(v, call.Node, reached, report.at)...), nil
}

// reachedBy returns the addresses for Node.Reached after the results of a node's checks, and the write that stores them if
// they have changed. n may be nil.
func reachedBy(v store.View, n *cluster.Node, results []check) (addrs []cluster.NodeAddr, changes []store.Change) {
	g := v.Gateway()
	if n == nil || g == nil {
		return nil, nil
	}
	if n.Reached.GatewayVersion == g.SpecVersion {
		// Earlier addresses stay as long as their nodes have them.
		addrs = slices.DeleteFunc(slices.Clone(n.Reached.Addrs), func(a cluster.NodeAddr) bool {
			return !hasAddr(v, v.Node(a.NodeID), a.Addr.Addr())
		})
	}
	for _, c := range results {
		if c.Kind != feed.CheckLink && !c.Failed && !slices.Contains(addrs, c.target()) {
			addrs = append(addrs, c.target())
		}
	}
	if !slices.Equal(addrs, n.Reached.Addrs) || len(addrs) > 0 && n.Reached.GatewayVersion != g.SpecVersion {
		next := *n
		next.Reached = cluster.Reached{GatewayVersion: g.SpecVersion, Addrs: addrs}
		changes = append(changes, store.Nodes.Update(&next))
	}
	return addrs, changes
}

// hasAddr reports whether the gateway of a node is checked at an address. n may be nil.
func hasAddr(v store.View, n *cluster.Node, addr netip.Addr) bool {
	if n == nil {
		return false
	}

	return n.DataAddr == addr || n.Holds(addr) || slices.Contains(publishedAddrs(v, n), addr)
}

// peersOf returns the nodes whose gateways a node checks: the next checkedPeers with a serving gateway, in a ring that is
// ordered by id.
func peersOf(v store.View, node string) (peers []*cluster.Node) {
	nodes, g := v.Nodes(), v.Gateway()
	own, found := slices.BinarySearchFunc(nodes, node, func(n *cluster.Node, id string) int { return strings.Compare(n.ID, id) })
	for i := 1; g != nil && found && i < len(nodes) && len(peers) < checkedPeers; i++ {
		if n := nodes[(own+i)%len(nodes)]; servingGateway(v, g, n) != nil && n.DataAddr.IsValid() {
			peers = append(peers, n)
		}
	}
	return peers
}

// checksOf returns the checks of the addresses of a node's peers, and of its own links.
func checksOf(v store.View, node string) (checks []check) {
	own := v.Node(node)
	if v.Gateway() == nil || own == nil {
		return nil
	}

	settings := store.GatewaySettings(v)
	// The Task of a check is the id of the gateway's task or, for a link or a floating address, that of the node.
	add := func(n *cluster.Node, id string, kind feed.CheckKind, addr netip.Addr, port uint16) {
		checks = append(checks, check{feed.Check{Task: id, Addr: netip.AddrPortFrom(addr, port), Kind: kind}, n.ID})
	}
	for _, addr := range append(publishedAddrs(v, own), floatsOf(own, settings)...) {
		add(own, own.ID, feed.CheckLink, addr, 0 /* no port */)
	}
	for _, n := range peersOf(v, node) {
		task := servingGateway(v, v.Gateway(), n).ID
		add(n, task, feed.CheckPort, n.DataAddr, settings.HTTPPort)
		add(n, task, feed.CheckPort, n.DataAddr, settings.HTTPSPort)
		for _, addr := range publishedAddrs(v, n) {
			if addr != n.DataAddr {
				add(n, task, feed.CheckGateway, addr, settings.HTTPPort)
				add(n, task, feed.CheckPublished, addr, settings.HTTPSPort)
			}
		}
		for _, addr := range floatsOf(n, settings) {
			add(n, n.ID, feed.CheckPublished, addr, settings.HTTPSPort)
		}
	}
	return checks
}

// publishedAddrs returns the addresses at which visitors reach a node. It skips the floating addresses of all nodes, since
// one that has just moved may be among those of its former holder.
func publishedAddrs(v store.View, n *cluster.Node) []netip.Addr {
	var floats []netip.Prefix
	for _, other := range v.Nodes() {
		floats = append(floats, other.Floats...)
	}
	return n.PublishedAddrs(floats)
}

// floatsOf returns the floating addresses of the gateway that a node holds.
func floatsOf(n *cluster.Node, s cluster.GatewaySettings) (addrs []netip.Addr) {
	for _, f := range s.Floats {
		if n.Holds(f.Addr()) {
			addrs = append(addrs, f.Addr())
		}
	}
	return addrs
}

// Reached implements entry.Gateways.
func (a *API) Reached(v store.View, holder string, addr netip.Addr) bool {
	g := v.Gateway()
	succeeds := func(c check) bool {
		return c.node == holder && c.Addr.Addr() == addr && c.Kind != feed.CheckLink && !c.Failed
	}
	a.ring.mu.Lock()
	reports := maps.Clone(a.ring.byNode)
	a.ring.mu.Unlock()
	for node, report := range reports {
		if !v.Node(node).Down() && slices.ContainsFunc(report.results, succeeds) {
			return true
		}
	}
	return g == nil || !slices.ContainsFunc(v.Nodes(), func(n *cluster.Node) bool {
		return servingGateway(v, g, n) != nil && slices.ContainsFunc(checksOf(v, n.ID), succeeds)
	})
}

// servingGateway returns the task of the gateway g that serves on a node, or nil.
func servingGateway(v store.View, g *cluster.Service, n *cluster.Node) *cluster.Task {
	for _, t := range v.TasksOn(n.ID) {
		if t.ServiceID == g.ID && t.Active() && t.Status.Serving && !n.Down() {
			return t
		}
	}
	return nil
}

// failedChecks returns, by the id of the checked node, a check that has failed for all nodes that have recently made it.
// Of several such checks it prefers the one that says most about the cause.
func (r *ring) failedChecks(v store.View, now time.Time) map[string]check {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.byNode, func(_ string, report checkReport) bool { return now.Sub(report.at) > feed.OutageTime })
	results, failed := map[check]bool{}, map[string]check{}
	for node, report := range r.byNode {
		for _, c := range report.results {
			if !v.Node(node).Down() {
				results[c] = true
			}
		}
	}
	order := []feed.CheckKind{feed.CheckLink, feed.CheckPort, feed.CheckGateway, feed.CheckPublished} // the preferred first
	for c := range results {
		success := c // the same check, as a node reports it for which it has passed
		if success.Failed = false; results[success] || !c.applies(v) {
			continue
		}
		old, has := failed[c.node]
		if !has || cmp.Or(slices.Index(order, c.Kind)-slices.Index(order, old.Kind), old.Addr.Compare(c.Addr)) < 0 {
			failed[c.node] = c
		}
	}
	return failed
}

// applies reports whether the failure of a check counts against the gateway that its node has now. The failure of a link,
// or of a published address that the node holds, counts even if the check was made of an earlier task.
func (c check) applies(v store.View) bool {
	n := v.Node(c.node)
	if n == nil || v.Gateway() == nil {
		return false
	}
	t := servingGateway(v, v.Gateway(), n)
	return t != nil && (t.ID == c.Task || c.Kind == feed.CheckLink || c.Kind == feed.CheckPublished && n.Holds(c.Addr.Addr()))
}

// describe says how a gateway has failed a check.
func (c check) describe() string {
	switch c.Kind {
	case feed.CheckPort:
		return fmt.Sprintf("it runs, but other nodes can no longer connect to its port %d", c.Addr.Port())
	case feed.CheckLink:
		return fmt.Sprintf("it runs, but the network link with its address %s is down", c.Addr.Addr())
	}
	return fmt.Sprintf("it runs, but other nodes no longer reach it at %s, which visitors use: check its link and its firewall. If it has "+
		"another address now, correct its label %s. If only the nodes are shut out, run `skep gateway update`", c.Addr, labels.PublicAddress)
}

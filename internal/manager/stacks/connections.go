package stacks

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

const connectionsTimeout = 10 * time.Second

// connections asks the nodes what the tasks of a stack are connected to. It returns a warning for each node that does not say.
func (a *API) connections(ctx context.Context, r sealCall) (all nodeapi.Connections, warnings []string) {
	ctx, cancel := context.WithTimeout(ctx, connectionsTimeout)
	defer cancel()
	v, tasks := a.calls.Store.View(), map[string][]string{} // by node
	for _, s := range store.ServicesOf(v, r.Stack) {
		for _, t := range v.TasksOf(s.ID) {
			if t.Status.State >= cluster.StateStarting && t.MayBeAlive() && v.Node(t.NodeID).Up() {
				tasks[t.NodeID] = append(tasks[t.NodeID], t.ID)
			}
		}
	}
	all = nodeapi.Connections{}
	var mu sync.Mutex // guards the results
	var asking sync.WaitGroup
	for node, ids := range tasks {
		asking.Go(func() {
			var answer nodeapi.Connections
			raw, err := a.AskNode(ctx, node, nodeapi.KindConnections, nodeapi.ConnectionQuery{Stack: r.Stack, Tasks: ids, Nodes: nodeAddrs(v), Doors: r.Add.Doors})
			if err == nil {
				err = json.Unmarshal(raw, &answer)
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				warnings = append(warnings, fmt.Sprintf("the seal may cut connections of the tasks on %s, which has not listed them: %.200s",
					v.Node(node).Hostname(), err))
			}
			for _, id := range ids {
				all[id] = answer[id][:min(len(answer[id]), nodeapi.MaxConnections)]
			}
		})
	}
	asking.Wait()
	slices.Sort(warnings)
	return all, warnings
}

func nodeAddrs(v store.View) (all []netip.Addr) {
	for _, n := range v.Nodes() {
		all = append(all, n.KnownAddrs()...)
	}
	return cluster.SortedAddrs(all)
}

// cutConnections returns a violation for each connection of a stack's services that the new seal next would cut.
func cutConnections(v store.View, stack string, next *cluster.Seal, all nodeapi.Connections) (found []seal.Violation) {
	for _, s := range store.ServicesOf(v, stack) {
		for _, t := range v.TasksOf(s.ID) {
			for _, to := range all[t.ID] {
				d, inOverlay := doorFor(v, t, to)
				x := seal.Violation{Stack: stack, Rule: seal.Connections, Object: "service " + s.Spec.Name}
				hasServiceDoor := slices.ContainsFunc(next.Doors, d.Same) && d.Service != ""
				switch {
				case hasServiceDoor, !inOverlay && (next.HasAddress(to.Addr()) || isGateway(v, to)): // the seal allows it
					continue
				case inOverlay && d.Service == "" || !inOverlay && !cluster.SuitsDoor(to): // no door could keep it open
					x.Reason = fmt.Sprintf("connects to %s, which the seal would cut", to)
				default:
					x.Reason = fmt.Sprintf("connects to %s, which the seal would cut; '%s' keeps it open", d, advice.OpenCommand(stack, d))
				}
				if !slices.Contains(found, x) {
					found = append(found, x)
				}
			}
		}
	}
	return found
}

// doorFor returns the door that would keep a connection of a task open, and whether the destination is in one of the task's
// overlay networks. The door is zero if an address in such a network is not that of a service.
func doorFor(v store.View, t *cluster.Task, to netip.AddrPort) (d cluster.Door, inOverlay bool) {
	for _, at := range t.Networks {
		n := v.Network(at.NetworkID)
		if n == nil || !n.Overlay() || !n.Subnets().Contains(to.Addr()) {
			continue
		}
		addr := to.Addr()
		if addr.Is6() {
			addr = n.Subnets().IPv4For(addr)
		}
		for _, s := range v.Services() {
			if store.TargetOf(v, s, n.ID).Has(addr) {
				return cluster.Door{Service: s.Spec.Name, Port: to.Port()}, true
			}
		}
		return cluster.Door{}, true
	}
	return cluster.DoorTo(to), false
}

// isGateway reports whether a destination is a port of the gateway on a node.
func isGateway(v store.View, to netip.AddrPort) bool {
	g := v.Gateway()
	if g == nil || !slices.Contains(nodeAddrs(v), to.Addr()) {
		return false
	}
	settings, _ := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // package control has checked them
	return slices.ContainsFunc(settings.Ports(), func(p swarm.PortConfig) bool { return p.PublishedPort == uint32(to.Port()) })
}

package network

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
)

// planned is a sandbox with its published ports and where the firewall sends their packets, which
// depends on its networks.
type planned struct {
	*sandbox
	targets firewall.Ports
}

// step is one operation on the host's network stack.
type step struct {
	action   action
	endpoint *endpoint      // of attach, reattach and detach
	ports    firewall.Ports // of publishPorts and withdrawPorts
}

type action string

const (
	installBorder   action = "install border"
	closeLinkLocal  action = "close link-local addresses"
	closeOutside    action = "close all but the overlay networks"
	closeResolver   action = "close resolver"
	withdrawPorts   action = "withdraw ports"
	guardSources    action = "guard sources"
	detach          action = "detach"
	attach          action = "attach"
	reattach        action = "reattach"
	configure       action = "configure"
	setRoutes       action = "set routes"
	holdPorts       action = "hold ports"
	openResolver    action = "open resolver"
	writeFiles      action = "write files"
	updateFiles     action = "update files"
	publishPorts    action = "publish ports"
	removeNamespace action = "remove namespace"
	releasePorts    action = "release ports"
)

// planSandbox returns the steps that turn the sandbox old into next. If old does not exist, the
// container starts; if next does not, it has ended. If only next is served, the daemon was
// restarted: the kernel has everything else. The steps of a stage run at the same time.
//
// What old alone has is deleted first, then what next adds is created. Within that, the order is:
//
//   - The rules that limit what the container reaches are there before any interface.
//   - The resolver closes first, since it waits for queries that still need the networks.
//   - Ports are withdrawn before their endpoint is detached, and published last: no rule leads to an
//     address that is not there.
//   - The firewall knows the container's addresses before an interface is attached, so that it cannot
//     send from other addresses.
//   - Overlay networks are attached after the others, since they use the gateway network's interface.
//   - Settings, routes and the resolver need the interfaces.
//   - The host's ports are released last: while a rule leads to the container, no other program may
//     listen there.
//
// withdrawPorts and publishPorts also close and open the container's links (--link), so they run even without ports if
// the endpoints change.
//
// Before a container's first process and after its last one, nothing sends packets. Then steps that
// mostly wait for the kernel share a stage, although a running container needs them in order.
func planSandbox(old, next planned) (stages [][]step) {
	addStage := func(steps ...step) {
		if len(steps) > 0 {
			stages = append(stages, steps)
		}
	}
	starts, ends := !old.exists(), !next.exists()
	resumes := !starts && !ends && next.served && !old.served
	gone, added := old.without(next.sandbox), next.without(old.sandbox)
	rerouted := !starts && !ends && !old.sameRoutes(next.sandbox)
	withdrawn, published := old.targets.Without(next.targets), next.targets.Without(old.targets)
	// After a change of the default routes, answers of existing connections would leave by another interface. Withdrawing
	// and publishing all ports ends those connections.
	if rerouted {
		withdrawn, published = old.targets, next.targets
	}

	if starts {
		addStage(borderSteps(next.sandbox)...)
	}
	if old.Resolver && !next.Resolver {
		addStage(step{action: closeResolver})
	}
	steps, created := removals(old.sandbox, next.sandbox, withdrawn), attachments(added)
	switch {
	case ends:
		addStage(steps...)
	case starts && len(created) > 0:
		addStage(append(steps, created[0])...)
		created = created[1:]
	default:
		for _, st := range steps {
			addStage(st)
		}
	}
	for _, st := range created {
		addStage(st)
	}

	if resumes {
		for i := range next.Endpoints {
			if ep := &next.Endpoints[i]; ep.Kind == hostnet.DriverOverlay && old.in(ep.NetworkID) != nil {
				addStage(step{action: reattach, endpoint: ep})
			}
		}
		addStage(step{action: holdPorts})
	}
	if starts && next.hasSettings() {
		addStage(step{action: configure})
	}
	if rerouted {
		addStage(step{action: setRoutes})
	}
	if next.Resolver && (!old.Resolver || resumes) {
		addStage(step{action: openResolver})
	}
	switch {
	case starts:
		addStage(step{action: writeFiles})
	case !ends && (len(gone)+len(added) > 0 || next.Resolver != old.Resolver):
		addStage(step{action: updateFiles})
	}
	if len(published) > 0 || !ends && len(gone)+len(added) > 0 {
		addStage(step{action: publishPorts, ports: published})
	}
	if ends && old.NetNS != "" {
		addStage(step{action: removeNamespace})
	}
	if slices.ContainsFunc(old.Ports, func(b binding) bool { return !slices.Contains(next.Ports, b) }) {
		addStage(step{action: releasePorts})
	}
	return stages
}

// borderSteps returns the steps that limit what a new sandbox reaches. A seal has its own rules for link-local addresses.
func borderSteps(s *sandbox) (steps []step) {
	switch {
	case s.Seal != "":
		steps = append(steps, step{action: installBorder})
	case s.NoLinkLocal && s.NetNS != "":
		steps = append(steps, step{action: closeLinkLocal})
	}

	if s.Offline && s.NetNS != "" {
		steps = append(steps, step{action: closeOutside})
	}

	return steps
}

// removals returns the steps that come before new endpoints are attached.
func removals(old, next *sandbox, withdrawn firewall.Ports) (steps []step) {
	gone := old.without(next)
	if len(withdrawn) > 0 || old.exists() && len(gone)+len(next.without(old)) > 0 {
		steps = append(steps, step{action: withdrawPorts, ports: withdrawn})
	}
	if !maps.EqualFunc(old.sources(), next.sources(), firewall.Source.Equal) {
		steps = append(steps, step{action: guardSources})
	}
	for _, ep := range gone {
		steps = append(steps, step{action: detach, endpoint: ep})
	}
	return steps
}

// attachments returns the steps that attach endpoints, those in overlay networks last.
func attachments(endpoints []*endpoint) (steps []step) {
	for _, overlay := range []bool{false, true} {
		for _, ep := range endpoints {
			if overlay == (ep.Kind == hostnet.DriverOverlay) {
				steps = append(steps, step{action: attach, endpoint: ep})
			}
		}
	}
	return steps
}

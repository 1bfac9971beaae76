package overlay

import (
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// name is the DNS record of a name in a network.
type name struct {
	addrs   []netip.Addr
	shuffle bool // return the addresses in random order
	// services are those whose serving tasks are in addrs. Their other tasks find their own address too.
	services []string
}

// nameIndex has DNS records by their names in lower case.
type nameIndex map[string]name

// indexNames fills names, stackNames, pointers and owners. Names of services take precedence over aliases and names of
// single containers, and those over hostnames.
func (v *view) indexNames() {
	v.pointers = map[netip.Addr]string{}
	v.owners = map[netip.Addr]*nodeapi.Endpoint{}

	var targets []*target
	services := map[string]bool{}
	for _, id := range slices.Sorted(maps.Keys(v.targets)) {
		t := v.targets[id]
		targets = append(targets, t)
		services[strings.ToLower(t.svc.Name)] = true
		if t.svc.VIP.IsValid() {
			v.pointers[t.svc.VIP] = t.svc.Name
		}
	}

	v.names = nameIndex{}
	v.names.addServices(targets, services)
	for _, e := range v.endpoints {
		if e.ServiceID != "" {
			v.owners[e.Addr] = e
		}
		for _, n := range e.Names {
			v.names.addShared(n, name{addrs: []netip.Addr{e.Addr}}, services)
		}
		if len(e.Names) > 0 {
			v.pointers[e.Addr] = e.Names[0]
		}
	}
	v.names.addHostnames(v.endpoints, services)

	v.stackNames = indexStacks(targets, v.endpoints)
}

// indexStacks returns, by stack, the names that its own services and tasks have. They cannot hide the full name of
// another stack's service.
func indexStacks(targets []*target, endpoints []*nodeapi.Endpoint) map[string]nameIndex {
	targetsOf, fullNames := map[string][]*target{}, map[string]bool{}
	for _, t := range targets {
		if t.svc.Stack != "" {
			targetsOf[t.svc.Stack] = append(targetsOf[t.svc.Stack], t)
			fullNames[strings.ToLower(t.svc.Name)] = true
		}
	}

	endpointsOf := map[string][]*nodeapi.Endpoint{}
	for _, e := range endpoints {
		if e.Hostname != "" {
			endpointsOf[e.Stack] = append(endpointsOf[e.Stack], e)
		}
	}

	all := map[string]nameIndex{}
	for stack, own := range targetsOf {
		all[stack] = nameIndex{}
		all[stack].addServices(own, fullNames)
		all[stack].addHostnames(endpointsOf[stack], fullNames)
	}

	return all
}

// addServices adds the names of services, and their aliases except the reserved ones.
func (x nameIndex) addServices(targets []*target, reserved map[string]bool) {
	add := func(n string, to name) {
		n = strings.ToLower(n)
		if _, taken := x[n]; !taken && n != "" {
			x[n] = to
		}
	}
	for _, t := range targets {
		add(t.svc.Name, t.name())
		add("tasks."+t.svc.Name, t.tasks())
	}

	for _, t := range targets {
		for _, a := range t.svc.Aliases {
			x.addShared(a, t.name(), reserved)
			x.addShared("tasks."+a, t.tasks(), reserved)
		}
	}
}

// addShared adds an alias, unless it is reserved. As in Docker, several services or containers can share an alias.
func (x nameIndex) addShared(alias string, to name, reserved map[string]bool) {
	alias = strings.ToLower(alias)
	if !isFree(alias, reserved) {
		return
	}

	have := x[alias]
	to.addrs = append(slices.Clone(have.addrs), to.addrs...)
	to.services = append(slices.Clone(have.services), to.services...)
	to.shuffle = true
	x[alias] = to
}

// addHostnames adds the hostnames of tasks, except names that exist or are reserved. Of the tasks that share a hostname,
// those that serve answer, or else those that start, or else those that stop.
func (x nameIndex) addHostnames(endpoints []*nodeapi.Endpoint, reserved map[string]bool) {
	for _, match := range []func(*nodeapi.Endpoint) bool{
		func(e *nodeapi.Endpoint) bool { return e.Serving },
		func(e *nodeapi.Endpoint) bool { return e.Unready },
		func(*nodeapi.Endpoint) bool { return true },
	} {
		added := nameIndex{}
		for _, e := range endpoints {
			n := strings.ToLower(e.Hostname)
			if _, taken := x[n]; !taken && isFree(n, reserved) && match(e) {
				added[n] = name{addrs: append(added[n].addrs, e.Addr), shuffle: true}
			}
		}
		maps.Copy(x, added)
	}
}

// isFree reports whether n is a name, and neither one of the reserved names of services nor tasks.NAME of one.
func isFree(n string, reserved map[string]bool) bool {
	return n != "" && !reserved[strings.TrimPrefix(n, "tasks.")]
}

// name returns the record of the service's name: its virtual IP or, without one, its serving or fallback tasks.
func (t *target) name() name {
	if t.svc.VIP.IsValid() {
		return name{addrs: []netip.Addr{t.svc.VIP}}
	}
	n := t.tasks()
	if len(t.slots) == 0 { // no other service shares its connections
		n.addrs = t.backends
	}
	return n
}

// tasks returns the record of tasks.NAME.
func (t *target) tasks() name {
	return name{addrs: t.own, shuffle: true, services: []string{t.svc.ServiceID}}
}

// Lookup resolves a name in a network: the name or an alias of a service (to its virtual IP, or with dnsrr
// to all serving tasks), tasks.NAME, or the name of a task or container. asker is the client's address: a
// task finds itself among the tasks of its service before it serves, which programs that search for their
// peers expect, and a name that its own stack has leads only there. Lookup also reports whether the name exists. A
// service without serving tasks exists, possibly without an address.
func (o *Overlay) Lookup(networkID, n string, asker netip.Addr) ([]netip.Addr, bool) {
	v := o.namesOf(networkID)
	if v == nil {
		return nil, false
	}
	found, ok := v.stackNamesOf(asker).find(n)
	if !ok {
		found, ok = v.names.find(n)
	}
	if !ok {
		return nil, false
	}
	addrs := slices.Clone(found.addrs)
	if found.shuffle {
		rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	}
	if e := v.owners[asker]; e != nil && !e.Serving {
		addrs = v.withSelf(addrs, found, e)
	}
	for _, a := range slices.Clone(addrs) {
		addrs = append(addrs, v.inBoth(a)[1:]...) // the IPv6 address that belongs to a, if there is one
	}
	return addrs, true
}

// InOwnStack reports whether the stack of the task with the address asker has a name in a network.
func (o *Overlay) InOwnStack(networkID, n string, asker netip.Addr) bool {
	v := o.namesOf(networkID)
	if v == nil {
		return false
	}

	_, ok := v.stackNamesOf(asker).find(n)
	return ok
}

// stackNamesOf returns the names of the stack of the task with an address. It is nil if there is no such stack.
func (v *view) stackNamesOf(task netip.Addr) nameIndex {
	if e := v.owners[task]; e != nil {
		return v.stackNames[e.Stack]
	}

	return nil
}

func (x nameIndex) find(n string) (name, bool) {
	found, ok := x[strings.ToLower(strings.TrimSuffix(n, "."))]
	return found, ok
}

// withSelf returns the addresses of a name for a task that does not serve. If it is a name of the task's service, the task
// comes first and replaces the virtual IP, so that its health check reaches itself and not another task.
func (v *view) withSelf(addrs []netip.Addr, n name, e *nodeapi.Endpoint) []netip.Addr {
	var vip netip.Addr
	if t := v.targets[e.ServiceID]; t != nil && e.Unready {
		vip = t.svc.VIP
	}
	if !slices.Contains(addrs, vip) && !slices.Contains(n.services, e.ServiceID) {
		return addrs
	}
	return slices.Insert(slices.DeleteFunc(addrs, func(a netip.Addr) bool { return a == vip || a == e.Addr }), 0, e.Addr)
}

// LookupAddr returns the name of an address in a network: that of the service for a virtual IP, otherwise the
// first name of the endpoint. Docker appends the network's name to it.
func (o *Overlay) LookupAddr(networkID string, a netip.Addr) (string, bool) {
	v := o.namesOf(networkID)
	if v == nil {
		return "", false
	}
	if a.Is6() {
		a = v.subnets.IPv4For(a)
	}
	n, ok := v.pointers[a]
	return n, ok
}

// Has reports whether an address is one of a network's.
func (o *Overlay) Has(networkID string, a netip.Addr) bool {
	v := o.namesOf(networkID)
	return v != nil && v.subnets.Contains(a)
}

func (o *Overlay) view(networkID string) *view {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.views[networkID]
}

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

// indexNames fills names, pointers and owners. Names of services take precedence over aliases and names of
// single containers, and those over hostnames.
func (v *view) indexNames() {
	v.names = map[string]name{}
	v.pointers = map[netip.Addr]string{}
	v.owners = map[netip.Addr]*nodeapi.Endpoint{}
	add := func(n string, to name) {
		n = strings.ToLower(n)
		if _, taken := v.names[n]; !taken && n != "" {
			v.names[n] = to
		}
	}
	ids := slices.Sorted(maps.Keys(v.targets))
	for _, id := range ids {
		t := v.targets[id]
		add(t.svc.Name, t.name())
		add("tasks."+t.svc.Name, t.tasks())
		if t.svc.VIP.IsValid() {
			v.pointers[t.svc.VIP] = t.svc.Name
		}
	}
	for _, id := range ids {
		t := v.targets[id]
		for _, a := range t.svc.Aliases {
			v.addShared(a, t.name())
			v.addShared("tasks."+a, t.tasks())
		}
	}
	for _, e := range v.endpoints {
		if e.ServiceID != "" {
			v.owners[e.Addr] = e
		}
		for _, n := range e.Names {
			v.addShared(n, name{addrs: []netip.Addr{e.Addr}})
		}
		if len(e.Names) > 0 {
			v.pointers[e.Addr] = e.Names[0]
		}
	}
	// Of the tasks that share a hostname, those that serve answer, or else those that start, or else those that stop.
	v.addHostnames(func(e *nodeapi.Endpoint) bool { return e.Serving })
	v.addHostnames(func(e *nodeapi.Endpoint) bool { return e.Unready })
	v.addHostnames(func(*nodeapi.Endpoint) bool { return true })
}

// addHostnames adds the hostnames of the matching tasks, except names that exist already.
func (v *view) addHostnames(match func(*nodeapi.Endpoint) bool) {
	added := map[string]name{}
	for _, e := range v.endpoints {
		n := strings.ToLower(e.Hostname)
		if _, taken := v.names[n]; n != "" && !taken && match(e) {
			added[n] = name{addrs: append(added[n].addrs, e.Addr), shuffle: true}
		}
	}
	maps.Copy(v.names, added)
}

// addShared adds an alias. As in Docker, several services or containers can share an alias, but not the
// name of a service.
func (v *view) addShared(alias string, to name) {
	alias = strings.ToLower(alias)
	if alias == "" {
		return
	}
	if bare := strings.TrimPrefix(alias, "tasks."); v.isServiceName(bare) {
		return
	}
	have := v.names[alias]
	to.addrs = append(slices.Clone(have.addrs), to.addrs...)
	to.services = append(slices.Clone(have.services), to.services...)
	to.shuffle = true
	v.names[alias] = to
}

// isServiceName reports whether n, in lower case, is the name of a service. The lookup of tasks.NAME only avoids the
// search for most other names.
func (v *view) isServiceName(n string) bool {
	_, ok := v.names["tasks."+n]
	if !ok {
		return false
	}
	for _, t := range v.targets {
		if strings.EqualFold(t.svc.Name, n) {
			return true
		}
	}
	return false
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
// peers expect. Lookup also reports whether the name exists. A service without serving tasks exists,
// possibly without an address.
func (o *Overlay) Lookup(networkID, n string, asker netip.Addr) ([]netip.Addr, bool) {
	v := o.namesOf(networkID)
	if v == nil {
		return nil, false
	}
	found, ok := v.names[strings.ToLower(strings.TrimSuffix(n, "."))]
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

package overlay

import (
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
)

// name is the DNS record of a name in a network.
type name struct {
	addrs   []netip.Addr
	shuffle bool // return the addresses in random order
	// services are those whose serving tasks are in addrs. Their other tasks find their own address too.
	services []string
}

// indexNames fills names, pointers and owners. Names of services take precedence over aliases, and aliases over
// names of single containers.
func (v *view) indexNames() {
	v.names = map[string]name{}
	v.pointers = map[netip.Addr]string{}
	v.owners = map[netip.Addr]string{}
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
			v.owners[e.Addr] = e.ServiceID
		}
		for _, n := range e.Names {
			v.addShared(n, name{addrs: []netip.Addr{e.Addr}})
		}
		if len(e.Names) > 0 {
			v.pointers[e.Addr] = e.Names[0]
		}
	}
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

// name returns the record of the service's name: its virtual IP or, without one, its serving tasks.
func (t *target) name() name {
	if t.svc.VIP.IsValid() {
		return name{addrs: []netip.Addr{t.svc.VIP}}
	}
	return t.tasks()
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
	// A task of one of these services finds its own address even while it does not serve.
	if len(found.services) > 0 && !slices.Contains(addrs, asker) && slices.Contains(found.services, v.owners[asker]) {
		addrs = append(addrs, asker)
	}
	if found.shuffle {
		rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	}
	for _, a := range slices.Clone(addrs) {
		addrs = append(addrs, v.inBoth(a)[1:]...) // the IPv6 address that belongs to a, if there is one
	}
	return addrs, true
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

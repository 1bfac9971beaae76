package overlay

import (
	"hash/fnv"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// part is a share of a service's new connections, with the tasks that receive it.
type part struct {
	percent int
	tasks   []netip.Addr
}

// balance computes the backends of a service: its own tasks, and those of services that take a share of its
// connections (skep.weight).
func (t *target) balance(canaries []*nodeapi.VirtualService, serving map[string][]netip.Addr) {
	t.backends = t.own
	ownPercent, parts := 100, []part(nil)
	for _, g := range canaries {
		if g.ServiceID == t.svc.ServiceID || len(serving[g.ServiceID]) == 0 {
			continue
		}
		parts = append(parts, part{g.Share.Percent, serving[g.ServiceID]})
		ownPercent -= g.Share.Percent
	}
	if len(parts) == 0 && !t.svc.BySource {
		return
	}
	parts = append(parts, part{max(ownPercent, 0), t.own})
	parts = slices.DeleteFunc(parts, func(p part) bool { return p.percent == 0 || len(p.tasks) == 0 })
	if len(parts) == 0 {
		return
	}
	t.backends = nil
	for _, p := range parts {
		t.backends = append(t.backends, p.tasks...)
	}
	slices.SortFunc(t.backends, netip.Addr.Compare)
	t.backends = slices.Compact(t.backends)
	t.slots = spread(parts)
}

// sizes are the possible numbers of slots, which must be primes.
var sizes = []int{251, 1021, 4093, 16381, 65521}

// slotsFor returns the number of slots: ten for each task, or a few thousand if that is at least two for each
// task. Each slot is an element of a map in every namespace that uses the service.
func slotsFor(tasks int) int {
	for _, n := range sizes {
		if n >= 10*tasks || n >= 4093 && n >= 2*tasks {
			return n
		}
	}
	return sizes[len(sizes)-1]
}

// spread distributes the slots as in Google's Maglev (Eisenbud and others, NSDI 2016): in turns, each task
// takes its next free slot in an order that follows from its address. All nodes compute the same table, and
// few slots change when a task is added or removed.
func spread(parts []part) []netip.Addr {
	type taker struct {
		addr     netip.Addr
		at, skip int     // Maglev's offset and skip, which define the task's order of slots
		quota    float64 // weight: the slots that are due after each turn
		due      float64
	}
	var takers []*taker
	maxQuota := 0.0
	for _, p := range parts {
		for _, a := range p.tasks {
			h := fnv.New64a()
			h.Write(a.AsSlice())
			h.Write([]byte("skep")) // mixes the last byte of the address into all bits
			sum := h.Sum64()
			takers = append(takers, &taker{addr: a, at: int(sum >> 40), skip: int(sum & 0xffffff), quota: float64(p.percent) / float64(len(p.tasks))})
			maxQuota = max(maxQuota, takers[len(takers)-1].quota)
		}
	}
	slices.SortFunc(takers, func(a, b *taker) int { return a.addr.Compare(b.addr) })
	size := slotsFor(len(takers))
	slots := make([]netip.Addr, size)
	for filled := 0; ; {
		for _, k := range takers {
			if k.due += k.quota / maxQuota; k.due < 1 {
				continue
			}
			k.due--
			i := k.at % size
			for slots[i].IsValid() {
				i = (i + k.skip%(size-1) + 1) % size
			}
			slots[i], k.at = k.addr, i
			if filled++; filled == size {
				return slots
			}
		}
	}
}

// sameBackends reports whether new connections have the same backends.
func (t *target) sameBackends(u *target) bool {
	return t.svc.BySource == u.svc.BySource && slices.Equal(t.backends, u.backends) && slices.Equal(t.slots, u.slots)
}

// weightedBackends returns the backends, repeated by their weights.
func (t *target) weightedBackends() []netip.Addr {
	if len(t.slots) > 0 {
		return t.slots
	}
	return t.backends
}

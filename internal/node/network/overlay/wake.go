package overlay

import (
	"context"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/conntrack"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

// While a service that scales to zero has no backend, no rule redirects or rejects connections to its published TCP
// ports. The socket that reserves the port accepts them, reports the service as in use, and relays them when a task
// serves. Later connections are redirected as usual. A counter and conntrack show whether there are any.

const (
	// wakeTimeout is how long a connection waits for a task.
	wakeTimeout = time.Minute
	// wakeReport is how often a waiting connection is reported, in case the leader has changed.
	wakeReport = time.Second
)

// relayed reports whether the socket of the port accepts connections.
func (p publication) relayed() bool { return p.proxy != 0 || p.wakes }

// activity finds out which services that scale to zero are in use.
type activity struct {
	reportUse func(service string)
	wake      chan struct{}           // signals a change of interval; capacity 1
	packets   map[hostport.Key]uint64 // the counters at the last watchActivity; it belongs to the holder of Overlay.ioLock

	mu       sync.Mutex
	ports    map[hostport.Key]publication // as the kernel has them; only those that wake a service
	interval time.Duration                // between two calls of watchActivity; zero without ports
	changed  chan struct{}                // closed when ports is replaced
	relays   map[string]int               // open connections by service
}

func newActivity(reportUse func(string)) *activity {
	return &activity{reportUse: reportUse, wake: make(chan struct{}, 1), changed: make(chan struct{}), relays: map[string]int{}}
}

// follow records the published ports after the kernel has got their rules and routes.
func (a *activity) follow(all map[hostport.Key]publication) {
	var ports map[hostport.Key]publication
	var interval time.Duration
	for p, to := range all {
		if !to.wakes {
			continue
		}
		if ports == nil {
			ports, interval = map[hostport.Key]publication{}, math.MaxInt64
		}
		ports[p], interval = to, min(interval, cluster.ActivityInterval(to.svc.Idle))
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if ports == nil && a.ports == nil {
		return
	}
	close(a.changed)
	a.ports, a.changed = ports, make(chan struct{})
	if interval == a.interval {
		return
	}
	a.interval = interval
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

func (a *activity) current() (map[hostport.Key]publication, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.ports, a.changed
}

// countRelay adds n to the number of relayed connections of a service, and reports the service as in use.
func (a *activity) countRelay(service string, n int) {
	a.reportUse(service)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.relays[service] += n; a.relays[service] == 0 {
		delete(a.relays, service)
	}
}

// awaitBackend waits until a port has a backend, and returns its publication. It returns false after wakeTimeout, or if
// the port now belongs to another service.
func (a *activity) awaitBackend(p hostport.Key, service string) (publication, bool) {
	timeout := time.After(wakeTimeout)
	for {
		ports, changed := a.current()
		if to, found := ports[p]; found && (to.svc.ServiceID != service || len(to.backends) > 0) {
			return to, to.svc.ServiceID == service
		}
		select {
		case <-changed:
		case <-time.After(wakeReport):
			a.reportUse(service)
		case <-timeout:
			return publication{}, false
		}
	}
}

// afterWaking returns a function that selects the target of each connection to a relayed port. If the service
// scales to zero, it first waits for a task.
func (h *meshPorts) afterWaking(p hostport.Key) func(*net.TCPConn) (hostport.Onward, bool) {
	proxied := h.onward(p)
	return func(c *net.TCPConn) (on hostport.Onward, ok bool) {
		to, ok := h.at(p)
		if !ok || !to.wakes {
			return proxied(c)
		}
		if client := addrOf(c.RemoteAddr()); !to.admits(client) && client != netip.IPv6Loopback() {
			return on, false
		}
		service := to.svc.ServiceID
		h.activity.countRelay(service, 1)
		switch to, ok = h.activity.awaitBackend(p, service); {
		case !ok:
		case to.proxy != 0:
			on, ok = proxied(c)
		default:
			on.To = netip.AddrPortFrom(to.backends[rand.N(len(to.backends))], to.port)
		}
		on.Done = func() { h.activity.countRelay(service, -1) }
		return on, ok
	}
}

// WakingPorts returns the ports at which connections may wait for a task, such as "8080/tcp".
func (o *Overlay) WakingPorts() (names []string) {
	ports, _ := o.mesh.ports.activity.current()
	for p := range ports {
		names = append(names, p.String())
	}
	return names
}

// watchActivity reports the services that have had connections since its last call. It returns the timer for the
// next one, or nil if there is nothing to watch.
func (o *Overlay) watchActivity(ctx context.Context) <-chan time.Time {
	a := o.mesh.ports.activity
	ports, _ := a.current()
	if len(ports) == 0 || o.ioLock.LockContext(ctx) != nil {
		return nil
	}
	defer o.ioLock.Unlock()
	used, packets := map[string]bool{}, map[hostport.Key]uint64{}
	a.mu.Lock()
	next := a.interval
	for service := range a.relays {
		used[service] = true
	}
	a.mu.Unlock()
	for p, to := range ports {
		// The counter starts again when the backends change.
		if packets[p] = o.wire.nft.Packets(nft.FamilyOf(p.Addr), o.mesh.table, portChain(p)); packets[p] > 0 && packets[p] != a.packets[p] {
			used[to.svc.ServiceID] = true
		}
	}
	a.packets = packets
	if err := o.wire.findConnections(ports, used); err != nil {
		o.log.Warn("cannot look for connections to services that scale to zero", "err", err)
		for _, to := range ports {
			used[to.svc.ServiceID] = used[to.svc.ServiceID] || len(to.backends) > 0
		}
	}
	for service, inUse := range used {
		if inUse {
			a.reportUse(service)
		}
	}
	return time.After(next)
}

// findConnections adds the services to used that have redirected connections. It reads conntrack only if a service
// with backends is not among them yet.
func (w *wire) findConnections(ports map[hostport.Key]publication, used map[string]bool) error {
	type redirect struct {
		port    uint16
		backend netip.Addr
	}
	services := map[redirect]string{}
	for p, to := range ports {
		for _, backend := range to.backends {
			if !used[to.svc.ServiceID] {
				services[redirect{p.Port, backend}] = to.svc.ServiceID
			}
		}
	}
	if len(services) == 0 {
		return nil
	}
	return w.flows.ForEach(func(f *conntrack.Flow) conntrack.Action {
		service := services[redirect{f.OriginalDest.Port(), f.ReplySource.Addr()}]
		if service != "" && f.Proto == unix.IPPROTO_TCP && f.OriginalDest != f.ReplySource { // the two differ after DNAT
			used[service] = true
		}
		return conntrack.Keep
	})
}

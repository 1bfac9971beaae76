package network

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/network"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/network/conntrack"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/hostport"
)

// ports publishes ports of containers on the host. Its methods are in the order in which a port
// passes through them: reserve binds a socket to the host's port, targets computes where its packets
// go, publish adds that to the firewall's map, and withdraw and release undo both.
type ports struct {
	cfg      *Config
	log      *slog.Logger
	store    *store
	firewall *firewall.Rules
	sockets  *hostport.Table
	flows    *keylock.Batcher[func(*conntrack.Flow) bool] // ends the tracked flows that match
	ipv6     bool                                         // the host has IPv6

	mu   sync.Mutex
	next uint16 // the next ephemeral port to try
}

// The range of ports that are published without a number.
const (
	firstEphemeral = 49153
	lastEphemeral  = 65535
)

// binding is one published port of a container. The names of its fields are keys of stored sandboxes.
type binding struct {
	Proto         string
	ContainerPort uint16
	HostIP        netip.Addr // 0.0.0.0 or :: stands for every address of the host
	HostPort      uint16     // 0 if the port is published without a host port (gateway mode routed)
}

// key returns the binding as the firewall and the socket table know it.
func (b binding) key() hostport.Key {
	return hostport.Key{Addr: b.HostIP, Proto: hostport.Protocols[b.Proto], Port: b.HostPort}
}

// reserve binds the published ports of s, as far as its networks have a gateway by which packets reach
// them. Bindings that the sandbox had before are kept where they still match the request; the caller
// releases the others.
func (p *ports) reserve(s *sandbox, previous []binding) ([]binding, error) {
	gateways := s.gateways()
	if len(gateways) == 0 {
		return nil, nil
	}
	requests, err := parsePorts(s.Published, p.hostAddrs(s, gateways))
	var reused, added []binding
	if err == nil {
		requests, reused = reuse(requests, previous)
		added, err = p.bind(s.ContainerID, requests)
	}
	if err != nil { // Docker's words
		return previous, fmt.Errorf("driver failed programming external connectivity on endpoint %s (%s): %w", s.Name, gateways[0].EndpointID, err)
	}
	return sorted(slices.Concat(reused, added)), nil
}

// hostAddrs returns the host's addresses at which ports of s can be published. gateways are those of s.
func (p *ports) hostAddrs(s *sandbox, gateways []*endpoint) hostAddrs {
	addr4, addr6 := s.portAddrs()
	out := hostAddrs{defaultIP: netip.IPv4Unspecified(), ipv4: addr4.IsValid(), ipv6: addr6.IsValid(), dualStack: p.ipv6,
		noRules: p.cfg.NoRules, relayed6: !addr6.Is6() || p.cfg.NoRules6}
	for i, gw := range gateways {
		r := p.store.network(gw.NetworkID)
		if r == nil {
			continue
		}
		if i == 0 && r.HostIP.IsValid() {
			out.defaultIP = r.HostIP
		}
		for _, via := range s.routes(gw) {
			if r.Mode(via.Is6()) == hostnet.ModeRouted {
				out.routed = append(out.routed, via.Is6())
			}
		}
	}
	// Do not publish at the host's IPv6 addresses in two cases that need a relay. In gateway mode routed, a container
	// without an IPv6 address must not be reached by a translation from IPv6. And if only some clients may connect, a
	// relay would hide the client's address.
	if !addr6.Is6() && len(out.routed) > 0 || len(s.Clients) > 0 && out.relayed6 {
		out.ipv6 = false
	}
	return out
}

// portRequest is a requested port: any one from a range, which is the same at each of the host's
// addresses. The range from 0 to 0 stands for every ephemeral port.
type portRequest struct {
	proto         string
	containerPort uint16
	hostIPs       []netip.Addr
	from, to      uint16
	routed        []netip.Addr // families, as 0.0.0.0 or ::, in gateway mode routed: the container's port is opened, and no host port is bound
}

// hostAddrs are the host's addresses at which ports of a container can be published.
type hostAddrs struct {
	defaultIP  netip.Addr // for requests without an address
	ipv4, ipv6 bool       // packets of the family reach the container
	dualStack  bool       // requests without an address get [::] in addition to 0.0.0.0
	routed     []bool     // families (true is IPv6) in gateway mode routed, in which no port of the host is used
	noRules    bool       // there are no firewall rules: a relay copies all packets to the container
	relayed6   bool       // a relay copies the IPv6 packets to the container
}

// resolve returns the addresses at which a request publishes a port.
func (h hostAddrs) resolve(requested netip.Addr) (at []netip.Addr) {
	all := []netip.Addr{requested.Unmap()}
	if !requested.IsValid() {
		all[0] = h.defaultIP
		if h.dualStack && h.defaultIP == netip.IPv4Unspecified() {
			all = append(all, netip.IPv6Unspecified())
		}
	}
	for _, a := range all {
		if a.Is4() && h.ipv4 || a.Is6() && h.ipv6 {
			at = append(at, a)
		}
	}
	return at
}

// parsePorts reads the ports that a user publishes, in an order that does not depend on the map's. As
// in Docker, it omits ports by which packets would not reach the container: it may be connected later
// to a network where they do.
func parsePorts(published network.PortMap, host hostAddrs) ([]portRequest, error) {
	var out []portRequest
	for port, hosts := range published {
		if _, ok := hostport.Protocols[string(port.Proto())]; !ok {
			return nil, errs.Invalidf("invalid protocol: %s", port.Proto())
		}
		host := host
		if port.Proto() == network.SCTP { // relays copy only TCP and UDP
			if host.noRules && len(hosts) > 0 {
				return nil, errs.NotImplementedf("SCTP ports cannot be published with --iptables=false")
			}
			host.ipv6 = host.ipv6 && !host.relayed6
		}
		var requests []portRequest // stays empty if the port is exposed, not published
		for _, h := range hosts {
			r := portRequest{proto: string(port.Proto()), containerPort: port.Num(), hostIPs: host.resolve(h.HostIP)}
			var err error
			if r.from, r.to, err = ParseHostPort(h.HostPort); err != nil {
				return nil, err
			}
			for _, ipv6 := range host.routed {
				inFamily := func(a netip.Addr) bool { return a.Is6() == ipv6 }
				if slices.ContainsFunc(r.hostIPs, inFamily) {
					r.routed = append(r.routed, hostnet.Unspecified(ipv6))
					r.hostIPs = slices.DeleteFunc(r.hostIPs, inFamily)
				}
			}
			requests = merge(requests, r)
		}
		out = append(out, requests...)
	}
	// Requests for one port come before those for a range, which could take it.
	slices.SortFunc(out, func(a, b portRequest) int {
		return cmp.Or(a.width()-b.width(), strings.Compare(a.proto, b.proto), int(a.containerPort)-int(b.containerPort), int(a.from)-int(b.from))
	})
	return slices.DeleteFunc(out, func(r portRequest) bool { return len(r.hostIPs)+len(r.routed) == 0 }), nil
}

// width returns the size of the range, less one. The ephemeral range counts as the widest.
func (r portRequest) width() int {
	if r.from == 0 {
		return 1 << 16
	}
	return int(r.to - r.from)
}

// merge adds a request to those for the same port of a container. Two that differ only in the host's
// address get the same port of the host.
func merge(all []portRequest, r portRequest) []portRequest {
	for i := range all {
		if all[i].from == r.from && all[i].to == r.to {
			all[i].hostIPs, all[i].routed = union(all[i].hostIPs, r.hostIPs), union(all[i].routed, r.routed)
			return all
		}
	}
	return append(all, r)
}

func union(a, b []netip.Addr) []netip.Addr {
	all := slices.Concat(a, b)
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}

// reuse finds the existing bindings that match the requests. It returns them and what is still to be
// bound: the same port at the other addresses.
func reuse(requests []portRequest, previous []binding) (unbound []portRequest, reused []binding) {
	unused := map[uint16][]binding{} // by container port
	for _, b := range previous {
		unused[b.ContainerPort] = append(unused[b.ContainerPort], b)
	}

	for _, r := range requests {
		var at []netip.Addr
		for _, a := range r.hostIPs {
			// Find a binding of this container port at a, whose host port is in the requested range and not reused yet.
			candidates := unused[r.containerPort]
			i := slices.IndexFunc(candidates, func(b binding) bool {
				return b.HostIP == a && b.Proto == r.proto && b.HostPort != 0 &&
					(r.from == 0 || r.from <= b.HostPort && b.HostPort <= r.to)
			})
			if i < 0 {
				at = append(at, a)
				continue
			}
			reused = append(reused, candidates[i])
			r.from, r.to = candidates[i].HostPort, candidates[i].HostPort
			unused[r.containerPort] = slices.Delete(candidates, i, i+1)
		}
		r.hostIPs = at
		unbound = append(unbound, r)
	}
	return unbound, reused
}

// ParseHostPort reads a port of the host or a range of them. Zeros stand for any ephemeral port.
func ParseHostPort(s string) (from, to uint16, err error) {
	if s == "" || s == "0" {
		return 0, 0, nil
	}
	lo, hi, ranged := strings.Cut(s, "-")
	a, errA := strconv.ParseUint(lo, 10, 16)
	b := a
	var errB error
	if ranged {
		b, errB = strconv.ParseUint(hi, 10, 16)
	}
	if errA != nil || errB != nil || a == 0 || b < a {
		return 0, 0, errs.Invalidf("invalid port specification: %q", s)
	}
	return uint16(a), uint16(b), nil
}

// bind reserves host ports for a container: all requests, or none after an error.
func (p *ports) bind(container string, requests []portRequest) ([]binding, error) {
	sockets := 0
	for _, r := range requests {
		sockets += len(r.hostIPs)
	}
	if err := p.sockets.CheckRoom(sockets); err != nil {
		return nil, err
	}

	var out []binding
	for _, r := range requests {
		for _, a := range r.routed {
			out = append(out, binding{Proto: r.proto, ContainerPort: r.containerPort, HostIP: a})
		}
		if len(r.hostIPs) == 0 {
			continue
		}
		bs, err := p.bindFirstFree(container, r)
		if err != nil {
			return nil, errors.Join(err, p.release(container, out))
		}
		out = append(out, bs...)
	}
	return sorted(out), nil
}

// bindFirstFree binds the first port of a request that is free at all of its addresses.
func (p *ports) bindFirstFree(container string, r portRequest) ([]binding, error) {
	var failed binding
	var lastErr error
	for _, n := range p.candidates(r) {
		var got []binding
		if got, failed, lastErr = p.bindAll(container, r, n); lastErr == nil {
			return got, nil
		}
		if !inUse(lastErr) {
			break // another port would fail in the same way
		}
	}
	if (r.from == 0 || r.from != r.to) && (lastErr == nil || inUse(lastErr)) { // a range, and all of it is in use
		return nil, errs.Conflictf("Bind for %s failed: all ports are allocated", r.hostIPs[0])
	}
	host := netip.AddrPortFrom(failed.HostIP, failed.HostPort)
	if errors.As(lastErr, new(hostport.Taken)) {
		return nil, errs.Conflictf("Bind for %s failed: port is already allocated", host)
	}
	return nil, errs.Conflictf("failed to bind host port for %s: %v", host, lastErr)
}

// bindAll binds one port at all addresses of a request, or returns the binding that failed.
func (p *ports) bindAll(container string, r portRequest, port uint16) (got []binding, failed binding, err error) {
	for _, a := range r.hostIPs {
		b := binding{Proto: r.proto, ContainerPort: r.containerPort, HostIP: a, HostPort: port}
		if err := p.sockets.Hold(owner(container), b.key()); err != nil {
			return nil, b, errors.Join(err, p.release(container, got))
		}
		got = append(got, b)
	}
	return got, binding{}, nil
}

// PortOwner names the program that listens on a TCP port of the host, or returns "".
func (m *Manager) PortOwner(port uint16) string {
	key := hostport.Key{Addr: netip.IPv4Unspecified(), Proto: unix.IPPROTO_TCP, Port: port}
	return hostport.New(m.host, m.cfg.NoRules, nil).Owners([]hostport.Key{key})[key]
}

// owner returns the name of a container in errors about conflicts with its ports.
func owner(container string) string { return "container " + container[:min(12, len(container))] }

func inUse(err error) bool {
	return errors.As(err, new(hostport.Taken)) || errors.Is(err, unix.EADDRINUSE)
}

// candidates returns the host ports that match a request, in the order in which to try them.
func (p *ports) candidates(r portRequest) []uint16 {
	var out []uint16
	if r.from != 0 {
		for n := int(r.from); n <= int(r.to); n++ {
			out = append(out, uint16(n))
		}
		return out
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range lastEphemeral - firstEphemeral + 1 {
		n := int(p.next) + i
		if n > lastEphemeral {
			n -= lastEphemeral - firstEphemeral + 1
		}
		out = append(out, uint16(n))
	}
	// p.next is 0 after an overflow.
	if p.next++; p.next > lastEphemeral || p.next == 0 {
		p.next = firstEphemeral
	}
	return out
}

// hold binds the ports of a sandbox again after a restart of the daemon. A port that another program
// has bound meanwhile is only logged: the DNAT rule still sends the port's packets to the container.
func (p *ports) hold(s *sandbox) {
	for _, b := range s.Ports {
		if b.HostPort == 0 {
			continue
		}
		if _, err := p.bind(s.ContainerID, []portRequest{{proto: b.Proto, containerPort: b.ContainerPort, hostIPs: []netip.Addr{b.HostIP}, from: b.HostPort, to: b.HostPort}}); err != nil {
			p.log.Warn("published port not reserved again", "container", s.ContainerID, "err", err)
		}
	}
}

// targets returns the published ports of s and where the firewall sends their packets.
func (p *ports) targets(s *sandbox) firewall.Ports {
	out := p.routed(s)
	four, six := s.portAddrs()
	for _, b := range s.Ports {
		key, to := b.key(), netip.AddrPortFrom(four, b.ContainerPort)
		if b.HostIP.Is6() {
			to = netip.AddrPortFrom(six, b.ContainerPort)
		}
		if !to.Addr().IsValid() {
			continue
		}
		if b.HostPort != 0 {
			out[key] = to
		}
		// Accept packets to the container's IP address without NAT if the port has no host port (gateway mode routed),
		// or if direct routing is allowed and the port is not published on loopback only.
		if b.HostPort == 0 || p.cfg.Direct && !b.HostIP.IsLoopback() {
			key.Addr, key.Port = to.Addr(), to.Port()
			out[key] = to
		}
	}
	return out
}

// routed returns the published ports of s at its IP addresses in networks with gateway mode routed, whether or not its
// default route uses those networks. Each port is its own target, so there is no NAT.
func (p *ports) routed(s *sandbox) firewall.Ports {
	out := firewall.Ports{}
	for i := range s.Endpoints {
		ep := &s.Endpoints[i]
		if ep.Kind != hostnet.DriverBridge {
			continue
		}
		r := p.store.network(ep.NetworkID)
		for _, ipv6 := range hostnet.Families {
			a := ep.addr(ipv6).Addr()
			if r == nil || r.Mode(ipv6) != hostnet.ModeRouted || !a.IsValid() {
				continue
			}
			for port, at := range s.Published {
				if len(at) > 0 { // otherwise it is exposed, not published
					out[hostport.Key{Addr: a, Proto: hostport.Protocols[string(port.Proto())], Port: port.Num()}] = netip.AddrPortFrom(a, port.Num())
				}
			}
		}
	}
	return out
}

// publish makes the firewall send packets for these ports to s.
func (p *ports) publish(s *sandbox, to firewall.Ports) error {
	if err := p.firewall.Publish(to, s.Clients); err != nil {
		return err
	}
	// A client that keeps sending UDP packets would stay with the earlier destination of its flow.
	udp := maps.Clone(to)
	maps.DeleteFunc(udp, func(k hostport.Key, _ netip.AddrPort) bool { return k.Proto != unix.IPPROTO_UDP })
	return p.endFlows(udp, true)
}

// withdraw undoes publish. It ends the tracked flows, so that the host rejects their next packet and
// clients need not wait for a timeout.
func (p *ports) withdraw(s *sandbox, to firewall.Ports) error {
	return errors.Join(p.firewall.Withdraw(to, s.Clients), p.endFlows(to, false))
}

// endFlows ends the tracked flows that lead to the targets of ports and, if toPublished is set, those that
// were sent to the published ports themselves.
func (p *ports) endFlows(ports firewall.Ports, toPublished bool) error {
	if len(ports) == 0 {
		return nil
	}
	return p.flows.Add(func(f *conntrack.Flow) bool {
		for k, to := range ports {
			if f.Proto == k.Proto && (f.ReplySource == to || toPublished && f.OriginalDest.Port() == k.Port && f.OriginalDest.Addr().Is4() == k.Addr.Is4()) {
				return true
			}
		}
		return false
	})
}

// endMatching returns a function that ends the flows which any of the matches accepts, in one pass.
func endMatching(c *conntrack.Conn) func(matches []func(*conntrack.Flow) bool) error {
	return func(matches []func(*conntrack.Flow) bool) error {
		defer c.Close()
		return c.ForEach(func(f *conntrack.Flow) conntrack.Action {
			if slices.ContainsFunc(matches, func(match func(*conntrack.Flow) bool) bool { return match(f) }) {
				return conntrack.Delete
			}
			return conntrack.Keep
		})
	}
}

// release closes the sockets of a container's ports. When it returns, other programs can bind them.
func (p *ports) release(container string, bs []binding) error {
	keys := make([]hostport.Key, len(bs))
	for i, b := range bs {
		keys[i] = b.key()
	}
	return p.sockets.Release(owner(container), keys...)
}

// sorted orders bindings as the API shows them. Those without a port of the host are the last of their container port.
func sorted(bs []binding) []binding {
	hostPort := func(b binding) int { return cmp.Or(int(b.HostPort), 1<<16) }
	slices.SortStableFunc(bs, func(a, b binding) int {
		return cmp.Or(strings.Compare(a.Proto, b.Proto), int(a.ContainerPort)-int(b.ContainerPort), hostPort(a)-hostPort(b), a.HostIP.Compare(b.HostIP))
	})
	return bs
}

// portMap returns bindings in the form of the API.
func portMap(bs []binding) network.PortMap {
	if len(bs) == 0 {
		return nil
	}
	out := network.PortMap{}
	for _, b := range bs {
		port, ok := network.PortFrom(b.ContainerPort, network.IPProtocol(b.Proto))
		if ok {
			at := network.PortBinding{HostIP: b.HostIP}
			if b.HostPort != 0 {
				at.HostPort = fmt.Sprint(b.HostPort)
			}
			out[port] = append(out[port], at)
		}
	}
	return out
}

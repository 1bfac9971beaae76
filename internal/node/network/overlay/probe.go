package overlay

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/probe"
	"github.com/skep-dev/skep/internal/skepapi"
)

// A probe takes some seconds, because the nodes do not start at exactly the same time and single
// packets may be lost.
const (
	probeRounds  = 10
	probePause   = 200 * time.Millisecond
	probeListens = probeRounds*probePause + time.Second
	// maxEncrypted is the number of encrypted networks to test. They all use the same UDP port.
	maxEncrypted = 4
	maxRunning   = 3                     // at a time, so that the leader's own test does not refuse that of a user
	maxHeard     = 4 * skepapi.MaxProbed // limits the paths that one probe records
	gossipPort   = 7946                  // TCP, on which each node listens
	dialTime     = 2 * time.Second
)

// testNetwork is a network in which test packets are sent.
type testNetwork struct {
	*view
	*probe.Socket
	mtu int
	own net.HardwareAddr
	// hosts has the MAC addresses of the other nodes in the network, by node id.
	hosts map[string]net.HardwareAddr
}

// Probe exchanges test packets with other nodes in the ingress network and in shared encrypted
// networks. It returns what was sent and received.
func (o *Overlay) Probe(ctx context.Context, req skepapi.Probe) (skepapi.Probed, error) {
	if len(req.To) > skepapi.MaxProbed || !probe.Fits(req.Run, req.Node) ||
		slices.ContainsFunc(req.To, func(t skepapi.ProbeTarget) bool { return len(t.Sizes) > skepapi.MaxProbeSizes }) {
		return skepapi.Probed{}, errs.Invalidf("a probe of the networks asks for too much")
	}
	select {
	case o.probing <- struct{}{}:
		defer func() { <-o.probing }()
	default:
		return skepapi.Probed{}, errs.Unavailablef("other managers are testing its networks at this moment")
	}
	networks, err := o.testNetworks()
	defer func() {
		for _, r := range networks {
			_ = r.Close()
		}
	}()
	if err != nil {
		return skepapi.Probed{}, err
	}
	var out skepapi.Probed
	var work errgroup.Group
	heard := &received{run: req.Run, own: req.Node, paths: map[[2]string]*skepapi.ProbePath{}}
	until := time.Now().Add(probeListens)
	for _, r := range networks {
		work.Go(func() error { return r.Receive(until, func(p probe.Packet) { heard.add(r, p) }) })
	}
	work.Go(func() error { out.Sent = send(ctx, networks, req); return nil })
	work.Go(func() error { out.Unreachable = unreachable(o.ns, networks, req.To); return nil })
	if req.Services {
		work.Go(func() error { out.Services = probeServices(ctx, o.serviceProbes()); return nil })
	}
	err = work.Wait()
	out.Heard = heard.all()
	return out, err
}

// testNetworks returns the networks to test, each with an open socket.
func (o *Overlay) testNetworks() (all []*testNetwork, err error) {
	views, encrypted := o.snapshot(), 0
	for _, id := range slices.Sorted(maps.Keys(views)) {
		v := views[id]
		o.mu.Lock()
		d := o.devices[id]
		o.mu.Unlock()
		// Of the networks that exist here, test encrypted ones, and the ingress network if this node has an address in it.
		if d == nil || v.net.Removed || !v.net.Encrypted && !(v.net.Ingress && v.net.NodeAddr.Is4()) {
			continue
		}
		index := d.vxlan
		if v.net.Encrypted {
			index = d.inner
			if encrypted++; encrypted > maxEncrypted || index == 0 {
				continue
			}
		}
		r := &testNetwork{view: v, mtu: d.mtu, own: v.host(v.own(), v.net.NodeAddr), hosts: map[string]net.HardwareAddr{}}
		for _, p := range v.peers {
			at := v.at(p.DataAddr, p.PortOffset)
			tunnelled := v.net.Encrypted && !o.esp.reaches(at) && len(p.WireGuard) > 0
			// In an encrypted network, test only the peers behind WireGuard; in the ingress network, those with an address.
			if v.reaches(p.NodeID, at) && (tunnelled || !v.net.Encrypted && p.NodeAddr.Is4()) {
				r.hosts[p.NodeID] = v.host(at, p.NodeAddr)
			}
		}
		err := namespace.Do(o.ns, func() (err error) { r.Socket, err = probe.Open(index, v.net.Encrypted); return err })
		if err != nil {
			return all, err
		}
		all = append(all, r)
	}
	return all, nil
}

// host returns the hardware address of a node in a network: that of its bridge in the ingress
// network, and of its VXLAN device in others.
func (v *view) host(node netip.AddrPort, inNetwork netip.Addr) net.HardwareAddr {
	if v.net.Encrypted {
		return v.deviceMAC(node)
	}
	return link.MACFor(inNetwork)
}

// send sends each of the requested packets several times, and returns those that were sent.
func send(ctx context.Context, networks []*testNetwork, req skepapi.Probe) (sent []skepapi.ProbePath) {
	for round := range probeRounds {
		for _, r := range networks {
			for _, to := range req.To {
				host := r.hosts[to.Node]
				if host == nil {
					continue
				}
				path := r.sendTo(to, host, probe.Packet{Run: req.Run, From: req.Node})
				if round == 0 {
					sent = append(sent, path)
				}
			}
		}
		if poll.Sleep(ctx, probePause) != nil {
			return sent
		}
	}
	return sent
}

func (r *testNetwork) sendTo(to skepapi.ProbeTarget, host net.HardwareAddr, p probe.Packet) skepapi.ProbePath {
	path := skepapi.ProbePath{Node: to.Node, Network: r.net.Name, Encrypted: r.net.Encrypted}
	for _, size := range to.Sizes {
		if size == 0 {
			size = r.mtu
		}
		p.Size = min(max(size, probe.MinSize), r.mtu)
		if r.Send(p, host, r.own) == nil {
			path.Sizes = append(path.Sizes, p.Size)
		}
	}
	if p.Size, p.Offload = probe.MinSize, true; !r.net.Encrypted {
		path.Offload = r.Send(p, host, r.own) == nil
	}
	return path
}

// received collects the received packets.
type received struct {
	run, own string
	mu       sync.Mutex
	paths    map[[2]string]*skepapi.ProbePath // by node and network
}

func (h *received) add(r *testNetwork, p probe.Packet) {
	h.mu.Lock()
	defer h.mu.Unlock()
	key := [2]string{p.From, r.net.Name}
	path := h.paths[key]
	// Ignore packets of another probe, this node's own, and those of new paths beyond the limit.
	if p.Run != h.run || p.From == h.own || path == nil && len(h.paths) >= maxHeard {
		return
	}
	if path == nil {
		path = &skepapi.ProbePath{Node: p.From, Network: r.net.Name, Encrypted: r.net.Encrypted}
		h.paths[key] = path
	}
	if p.Offload {
		path.Offload = true
	} else if len(path.Sizes) < skepapi.MaxProbeSizes && !slices.Contains(path.Sizes, p.Size) {
		path.Sizes = append(path.Sizes, p.Size)
	}
}

func (h *received) all() (all []skepapi.ProbePath) {
	for _, w := range h.paths {
		all = append(all, *w)
	}
	return all
}

// unreachable returns the nodes that do not answer TCP at the address of their data path, with the reason.
// A refused connection is an answer.
func unreachable(ns netns.NsHandle, networks []*testNetwork, to []skepapi.ProbeTarget) map[string]string {
	addrs := map[string]netip.Addr{}
	for _, r := range networks {
		for _, p := range r.peers {
			addrs[p.NodeID] = p.DataAddr
		}
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	reasons := map[string]string{}
	for _, t := range to {
		addr := addrs[t.Node]
		if !addr.IsValid() {
			continue
		}
		wg.Go(func() {
			err := namespace.Do(ns, func() error { return reach(netip.AddrPortFrom(addr, gossipPort)) })
			if err != nil && !errors.Is(err, syscall.ECONNREFUSED) {
				mu.Lock()
				defer mu.Unlock()
				reasons[t.Node] = err.Error()
			}
		})
	}
	wg.Wait()
	return reasons
}

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// path is a network path from a client on the first host to a sink on the second.
type path struct {
	name   string
	s      *side
	client func(ctx context.Context, args ...string) (string, error) // runs bench/inside at the client's end
	addr   string
	port   int // for streams; requests use port+1
}

// throughput measures TCP from the first host to the second: directly, through manually configured VXLAN and
// WireGuard, from container to container, and to published ports.
func throughput(ctx context.Context, b *bench) error {
	if err := b.swarms(ctx, 3, 1); err != nil {
		return err
	}
	tool := filepath.Join(b.work, "inside")
	first, second, third := b.ours.hosts[0], b.ours.hosts[1], b.ours.hosts[2]
	baseline, end, err := b.baselinePaths(tool, first, second)
	defer end()
	if err != nil {
		return err
	}
	paths := baseline
	for _, s := range b.sides() {
		more, err := s.overlayPaths(ctx, "back")
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		if s == b.peer {
			more = more[:1] // its virtual addresses and its mesh need IPVS, which this kernel may lack
		}
		paths = append(paths, more...)
	}
	sealed, err := b.ours.overlayPaths(ctx, "sealed", "encrypted")
	if err != nil {
		return fmt.Errorf("encrypted: %w", err)
	}
	sealed[0].name = "encrypted"
	paths = append(paths, sealed[0])
	byHand, stop, err := b.forwarders(third, second)
	defer stop()
	if err != nil {
		return err
	}
	asHost := baseline[0].client
	paths = append(append(paths,
		path{"published", b.ours, asHost, second.addr, published},
		path{"published-elsewhere", b.ours, asHost, third.addr, published}), byHand...)
	for range b.m.runs {
		if err := b.waitIdle(ctx); err != nil {
			return err
		}
		got := map[string]float64{}
		for _, p := range paths {
			if err := b.measurePath(ctx, p, got); err != nil {
				return fmt.Errorf("%s: %s: %w", p.s.name, p.name, err)
			}
		}
		// Ratios are taken within one run, so that other load on the machine affects both paths alike.
		for _, r := range []struct{ what, of string }{
			{"overlay", "plain-vxlan"}, {"virtual-address", "overlay"}, {"encrypted", "wireguard"},
			{"published-elsewhere", "overlay"}, {"published-elsewhere", "published"}, {"published-elsewhere", "haproxy"}, {"published-elsewhere", "nftables"},
		} {
			for _, streams := range []string{"-1", "-4"} {
				b.record(b.ours, r.what+"-to-"+r.of+streams, "of it", got[r.what+streams]/got[r.of+streams])
			}
		}
	}
	return nil
}

// measurePath measures a path with one stream, with four, and with a new connection for each request. It
// records the whole machine's CPU time, because the kernel does most of the work outside any cgroup.
func (b *bench) measurePath(ctx context.Context, p path, got map[string]float64) error {
	for _, streams := range []string{"1", "4"} {
		busy, _ := cpuTicks()
		out, err := p.client(ctx, "stream", net.JoinHostPort(p.addr, strconv.Itoa(p.port)), streams, "1")
		if err != nil {
			return err
		}
		after, _ := cpuTicks()
		v, err := strconv.ParseFloat(out, 64)
		if err != nil {
			return err
		}
		b.record(p.s, "throughput-"+p.name+"-"+streams, "Gbit/s", v)
		b.record(p.s, "cpu-"+p.name+"-"+streams, "CPU s/GB", float64(after-busy)/100/(v/8))
		if p.s == b.ours {
			got[p.name+"-"+streams] = v
		}
	}
	out, err := p.client(ctx, "ask", net.JoinHostPort(p.addr, strconv.Itoa(p.port+1)), "1")
	if err != nil {
		return err
	}
	var rate, p50, p99 float64
	if _, err := fmt.Sscan(out, &rate, &p50, &p99); err != nil {
		return fmt.Errorf("%q: %w", out, err)
	}
	b.record(p.s, "connections-"+p.name, "1/s", rate)
	b.record(p.s, "request-"+p.name+"-p50", "ms", p50)
	b.record(p.s, "request-"+p.name+"-p99", "ms", p99)
	return nil
}

// published is the published port of the sink service.
const published = 8000

// baselinePaths sets up the paths that involve no orchestrator.
func (b *bench) baselinePaths(tool string, first, second *host) (paths []path, end func(), err error) {
	var ends []func()
	end = func() {
		for _, f := range ends {
			f()
		}
	}
	start := func(h *host, args ...string) error {
		f, err := h.background(args...)
		if err == nil {
			ends = append(ends, f)
		}
		return err
	}
	if err := b.plainVXLAN(first, second); err != nil {
		return nil, end, err
	}
	if err := errors.Join(start(second, tool, "sink"), start(second, "ip", "netns", "exec", "plain", tool, "sink")); err != nil {
		return nil, end, err
	}
	for i, h := range []*host{first, second} {
		if err := start(h, filepath.Join(b.work, "tunnel"), strconv.Itoa(i+1), []string{second.addr, first.addr}[i]); err != nil {
			return nil, end, err
		}
		for _, line := range []string{"addr add 10.201.0." + strconv.Itoa(i+1) + "/24 dev wg", "link set wg mtu 1420 up"} {
			if _, err := h.inside(append([]string{"ip"}, strings.Fields(line)...)...); err != nil {
				return nil, end, err
			}
		}
	}
	asHost := func(_ context.Context, args ...string) (string, error) {
		return first.inside(append([]string{tool}, args...)...)
	}
	inPlain := func(_ context.Context, args ...string) (string, error) {
		return first.inside(append([]string{"ip", "netns", "exec", "plain", tool}, args...)...)
	}
	return []path{
		{"hosts", b.ours, asHost, second.addr, 5000},
		{"plain-vxlan", b.ours, inPlain, "10.200.0.2", 5000},
		{"wireguard", b.ours, asHost, "10.201.0.2", 5000},
	}, end, nil
}

// forwarders sets up HAProxy and plain nftables rules to forward from one host to another, as the routing
// mesh does for a task on another node.
func (b *bench) forwarders(at, to *host) (paths []path, end func(), err error) {
	const byHAProxy, byRules = 8100, 8200
	var cfg, rules strings.Builder
	cfg.WriteString("defaults\n mode tcp\n timeout connect 5s\n timeout client 1m\n timeout server 1m\n")
	rules.WriteString("table ip plain {\n chain to {\n type nat hook prerouting priority dstnat\n")
	for i := range 2 {
		fmt.Fprintf(&cfg, "listen p%d\n bind :%d\n server to %s:%d\n", i, byHAProxy+i, to.addr, 5000+i)
		fmt.Fprintf(&rules, "tcp dport %d dnat to %s:%d\n", byRules+i, to.addr, 5000+i)
	}
	rules.WriteString("}\n chain from {\n type nat hook postrouting priority srcnat\n ct status dnat ip daddr " + to.addr + " masquerade\n }\n}\n")
	dir := filepath.Join(b.work, "forwarders")
	if err := errors.Join(write(dir, "haproxy.cfg", cfg.String()), write(dir, "rules", rules.String())); err != nil {
		return nil, func() {}, err
	}
	if _, err := at.inside("nft", "-f", filepath.Join(dir, "rules")); err != nil {
		return nil, func() {}, err
	}
	end, err = at.background(filepath.Join(b.work, "peer", "haproxy"), "-db", "-f", filepath.Join(dir, "haproxy.cfg"))
	if err != nil {
		return nil, func() {}, err
	}
	asHost := func(_ context.Context, args ...string) (string, error) {
		return b.ours.hosts[0].inside(append([]string{filepath.Join(b.work, "inside")}, args...)...)
	}
	return []path{{"haproxy", b.ours, asHost, at.addr, byHAProxy}, {"nftables", b.ours, asHost, at.addr, byRules}}, end, nil
}

// overlayPaths creates a network with a sink service on the second host, if there is one, and a client on the
// first. It returns the paths to the task's address and to the service's virtual address.
func (s *side) overlayPaths(ctx context.Context, network string, options ...string) ([]path, error) {
	first := s.hosts[0]
	if err := first.network(ctx, network, options...); err != nil {
		return nil, err
	}
	spec := service("sink-"+network, 1)
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: network}}
	spec.TaskTemplate.ContainerSpec.Args = []string{"bench", "sink"}
	if len(options) == 0 { // only one network's sink publishes ports
		spec.EndpointSpec = &swarm.EndpointSpec{}
		for i := range uint32(2) {
			spec.EndpointSpec.Ports = append(spec.EndpointSpec.Ports, swarm.PortConfig{TargetPort: 5000 + i, PublishedPort: published + i})
		}
	}
	spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname==" + s.hosts[min(1, len(s.hosts)-1)].name}}
	id, err := first.create(ctx, spec)
	if err != nil {
		return nil, err
	}
	if err := first.waitRunning(ctx, id, 1); err != nil {
		return nil, err
	}
	client, err := first.runContainer(ctx, network, "sleep", "3600")
	if err != nil {
		return nil, err
	}
	ts, err := first.tasks(ctx, id)
	if err != nil {
		return nil, err
	}
	var svc swarm.Service
	if err := first.call(ctx, "GET", "/services/"+id, nil, &svc); err != nil {
		return nil, err
	}
	var direct, virtual netip.Addr
	for _, t := range ts {
		for _, a := range t.NetworksAttachments {
			for _, vip := range svc.Endpoint.VirtualIPs {
				if a.Network.Spec.Name == network && vip.NetworkID == a.Network.ID && len(a.Addresses) == 1 {
					direct, virtual = a.Addresses[0].Addr(), vip.Addr.Addr()
				}
			}
		}
	}
	if !direct.IsValid() {
		return nil, errors.New("the sink has no address")
	}
	inside := func(ctx context.Context, args ...string) (string, error) {
		return s.runCLI(ctx, first, append([]string{"exec", client, "bench"}, args...)...)
	}
	return []path{{"overlay", s, inside, direct.String(), 5000}, {"virtual-address", s, inside, virtual.String(), 5000}}, nil
}

// plainVXLAN sets up the minimum of an overlay between two hosts: a namespace, a veth pair, a bridge and a
// VXLAN device on each.
func (b *bench) plainVXLAN(hosts ...*host) error {
	for i, h := range hosts {
		other := hosts[1-i]
		for _, line := range []string{
			"netns add plain",
			"link add plainbr mtu 1450 type bridge",
			"link add plainvx mtu 1450 type vxlan id 4242 dstport 4799 local " + h.addr + " remote " + other.addr,
			"link set plainvx master plainbr up",
			"link add plainv mtu 1450 type veth peer name eth0 mtu 1450 netns plain",
			"link set plainv master plainbr up",
			"link set plainbr up",
			"-n plain link set lo up",
			"-n plain addr add 10.200.0." + strconv.Itoa(i+1) + "/24 dev eth0",
			"-n plain link set eth0 up",
		} {
			if _, err := h.inside(append([]string{"ip"}, strings.Fields(line)...)...); err != nil {
				return err
			}
		}
	}
	return nil
}

// background starts a program inside a host; the returned function ends it.
func (h *host) background(args ...string) (end func(), err error) {
	cmd := h.m.Command(args...)
	ended := make(chan error, 1)
	go func() { ended <- h.m.Exec(cmd) }()
	select {
	case err := <-ended:
		return nil, fmt.Errorf("%s: ended at once: %w", strings.Join(args, " "), errors.Join(err, exec.ErrNotFound))
	case <-time.After(300 * time.Millisecond):
	}
	return func() {
		cmd.Process.Kill()
		<-ended
	}, nil
}

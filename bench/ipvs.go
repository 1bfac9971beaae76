package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// withIPVS creates swarms of $HOSTS hosts. It fails if the kernel lacks IPVS, as on most build machines: the
// peer needs it for virtual addresses and published ports.
func (b *bench) withIPVS(ctx context.Context) error {
	if _, err := os.Stat("/proc/net/ip_vs"); err != nil {
		return errors.New("this kernel has no IPVS, or modprobe ip_vs is needed; make test-vm PART=ipvs has one")
	}
	hosts, err := envInt("HOSTS", 1)
	if err != nil {
		return err
	}
	return b.swarms(ctx, max(hosts, 1), 1)
}

// updateIPVS counts the requests lost during changes to a service that, like most, has no health check.
func updateIPVS(ctx context.Context, b *bench) error {
	if err := b.withIPVS(ctx); err != nil {
		return err
	}
	return b.changes(ctx, workload{replicas: 3, pause: 200 * time.Millisecond})
}

// ipvs measures requests to a service's virtual address and published port, with one service and with many.
func ipvs(ctx context.Context, b *bench) error {
	many, err := envInt("MANY", 5)
	if err != nil {
		return err
	}
	if err := b.withIPVS(ctx); err != nil {
		return err
	}
	ways := map[*side][]path{}
	for _, s := range b.sides() {
		if ways[s], err = b.servicePaths(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	for _, more := range []int{0, many} {
		for _, s := range b.sides() {
			if err := s.addServices(ctx, more); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
		err := b.each(ctx, func(_ int, s *side) error {
			for _, p := range ways[s] {
				if err := b.requests(ctx, p, "-of-"+strconv.Itoa(1+more)); err != nil {
					return fmt.Errorf("%s: %w", p.name, err)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// servicePaths returns the paths to a task on the last host: from a container on the first host, and from
// outside through the published ports of both.
func (b *bench) servicePaths(ctx context.Context, s *side) ([]path, error) {
	inside, err := s.overlayPaths(ctx, "back")
	if err != nil {
		return nil, err
	}
	outside := func(ctx context.Context, args ...string) (string, error) {
		return s.run(ctx, filepath.Join(b.work, "inside"), args...)
	}
	all := append(inside, path{"published", s, outside, s.hosts[len(s.hosts)-1].addr, published})
	if len(s.hosts) > 1 {
		all = append(all, path{"published-elsewhere", s, outside, s.hosts[0].addr, published})
	}
	return all, nil
}

// requests measures requests over persistent connections, and with a new connection each.
func (b *bench) requests(ctx context.Context, p path, suffix string) error {
	for _, kind := range []struct{ how, name string }{{"converse", "requests"}, {"ask", "connections"}} {
		out, err := p.client(ctx, kind.how, net.JoinHostPort(p.addr, strconv.Itoa(p.port+1)), "1")
		if err != nil {
			return err
		}
		var rate, p50, p99, cpu float64
		if _, err := fmt.Sscan(out, &rate, &p50, &p99, &cpu); err != nil {
			return fmt.Errorf("%q: %w", out, err)
		}
		b.record(p.s, kind.name+"-"+p.name+suffix, "1/s", rate)
		b.record(p.s, kind.name+"-"+p.name+suffix+"-cpu", "CPU ms", cpu)
	}
	return nil
}

// extraPorts is the number of ports that each extra service publishes.
const extraPorts = 10

// addServices adds n extra services to the network of the measured one, each with its own ports. Each has a
// task, because the peer would otherwise create no rules for it.
func (s *side) addServices(ctx context.Context, n int) error {
	var ids []string
	for i := range n {
		spec := service(fmt.Sprint("crowd", i), 1)
		onOverlay(&spec)
		spec.EndpointSpec = &swarm.EndpointSpec{}
		for k := range uint32(extraPorts) {
			spec.EndpointSpec.Ports = append(spec.EndpointSpec.Ports, swarm.PortConfig{TargetPort: 80 + k, PublishedPort: 10000 + uint32(i)*extraPorts + k})
		}
		id, err := s.hosts[0].create(ctx, spec)
		if err != nil {
			return err
		}
		ids = append(ids, id)
	}
	for _, id := range ids {
		if err := s.hosts[0].waitRunning(ctx, id, 1); err != nil {
			return err
		}
	}
	return nil
}

package overlay

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"
	"github.com/vishvananda/netns"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sync/errgroup"

	names "github.com/skep-dev/skep/internal/node/network/dns"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	maxProbes      = 128 // services in one call, chosen at random
	parallelProbes = 8
	probeTries     = 3 // each connection to a virtual IP reaches another task
)

// serviceProbe is a service to probe from the network namespace at path.
type serviceProbe struct {
	*target
	network, path string
	ports         []uint16     // target ports of its published TCP ports
	everywhere    []netip.Addr // its addresses in all of the node's networks: its name may resolve to any of them
}

// probeServices connects to services from the namespace of a container in their network.
func probeServices(ctx context.Context, todo []serviceProbe) (all []skepapi.ServiceProbe) {
	rand.Shuffle(len(todo), func(i, j int) { todo[i], todo[j] = todo[j], todo[i] })
	var mu sync.Mutex
	var work errgroup.Group
	work.SetLimit(parallelProbes)
	for _, q := range todo[:min(len(todo), maxProbes)] {
		work.Go(func() error {
			found := skepapi.ServiceProbe{Network: q.network, Service: q.svc.Name}
			err := ctx.Err()
			if err == nil {
				err = namespace.DoAt(q.path, func(netns.NsHandle) error {
					found.Name, found.Address = errText(q.checkDNS()), errText(q.checkConnect())
					return nil
				})
			}
			if err != nil {
				return nil // the container has ended
			}
			mu.Lock()
			defer mu.Unlock()
			all = append(all, found)
			return nil
		})
	}
	_ = work.Wait()
	return all
}

// serviceProbes returns the services in this node's networks with at least one backend.
func (o *Overlay) serviceProbes() (all []serviceProbe) {
	views := o.snapshot()
	ports, everywhere := map[string][]uint16{}, map[string][]netip.Addr{}
	for _, v := range views {
		if !v.net.Ingress {
			for id, t := range v.targets {
				everywhere[id] = append(everywhere[id], t.addresses()...)
			}
			continue
		}
		for key, to := range v.published() {
			if id := to.svc.ServiceID; key.Proto == hostport.Protocols["tcp"] && !slices.Contains(ports[id], to.port) {
				ports[id] = append(ports[id], to.port)
			}
		}
	}
	for id, v := range views {
		sandboxes := o.sandboxesOf(map[string]bool{id: true})
		o.mu.Lock()
		sandboxes = slices.DeleteFunc(sandboxes, func(sb *sandbox) bool { return sb.att[id] == nil || sb.att[id].guest })
		o.mu.Unlock()
		if v.net.Ingress || v.net.Removed || len(sandboxes) == 0 {
			continue
		}
		for _, t := range v.targets {
			if len(t.backends) > 0 {
				all = append(all, serviceProbe{t, v.net.Name, sandboxes[0].path, ports[t.svc.ServiceID], everywhere[t.svc.ServiceID]})
			}
		}
	}
	return all
}

func errText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// addresses returns the addresses to which the service's name resolves.
func (t *target) addresses() []netip.Addr {
	if t.svc.VIP.IsValid() {
		return []netip.Addr{t.svc.VIP}
	}
	return t.backends
}

// checkDNS resolves the service's name in the calling thread's namespace.
func (q *serviceProbe) checkDNS() error {
	c, err := net.DialTimeout("udp4", netip.AddrPortFrom(names.Addr, 53).String(), dialTime)
	if err != nil {
		return err
	}
	defer c.Close()
	query := new(dns.Msg)
	query.SetQuestion(dns.Fqdn(q.svc.Name), dns.TypeA)
	answer, _, err := (&dns.Client{Timeout: dialTime}).ExchangeWithConn(query, &dns.Conn{Conn: c})
	if err != nil {
		return err
	}
	for _, r := range answer.Answer {
		if a, ok := r.(*dns.A); ok {
			if addr, _ := netip.AddrFromSlice(a.A); slices.Contains(q.everywhere, addr.Unmap()) {
				return nil
			}
		}
	}
	return fmt.Errorf("the answer is %s without %s", dns.RcodeToString[answer.Rcode], q.addresses()[0])
}

// checkConnect connects to the service's published ports from the calling thread's namespace. If it has none,
// it pings the service's address.
func (q *serviceProbe) checkConnect() error {
	for i := range min(probeTries, len(q.backends)) {
		to := q.addresses()[i%len(q.addresses())]
		for _, p := range q.ports {
			if err := reach(netip.AddrPortFrom(to, p)); err != nil {
				return err
			}
		}
		if len(q.ports) == 0 {
			if err := ping(to); err != nil {
				return err
			}
		}
	}
	return nil
}

// reach opens and closes a TCP connection from the calling thread's namespace.
func reach(to netip.AddrPort) error {
	c, err := net.DialTimeout("tcp", to.String(), dialTime)
	if err != nil {
		return err
	}
	return c.Close()
}

// ping sends an ICMP echo request from the calling thread's namespace.
func ping(to netip.Addr) error {
	c, err := icmp.ListenPacket("ip4:icmp", "0.0.0.0")
	if err != nil {
		return err
	}
	defer c.Close()
	echo := icmp.Echo{ID: rand.IntN(1 << 16), Seq: 1, Data: []byte("skep")}
	b, err := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &echo}).Marshal(nil)
	if err == nil {
		err = c.SetDeadline(time.Now().Add(dialTime))
	}
	if err == nil {
		_, err = c.WriteTo(b, &net.IPAddr{IP: to.AsSlice()})
	}
	for buf := make([]byte, 1500); err == nil; {
		var n int
		if n, _, err = c.ReadFrom(buf); err != nil {
			return fmt.Errorf("ping %s: no answer", to)
		}
		m, parseErr := icmp.ParseMessage(1, buf[:n]) // 1: the protocol number of ICMP
		if parseErr != nil || m.Type != ipv4.ICMPTypeEchoReply {
			continue
		}
		if got, ok := m.Body.(*icmp.Echo); ok && got.ID == echo.ID {
			return nil
		}
	}
	return fmt.Errorf("ping %s: %w", to, err)
}

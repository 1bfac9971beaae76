package overlay

import (
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"

	"github.com/skep-dev/skep/internal/node/network/socklb"
)

// sockets balances TCP connections to virtual IPs with package socklb, if the kernel supports it. The rules
// balance all others.
type sockets struct {
	log  *slog.Logger
	load sync.Once                              // when the first virtual IP is used, since the tables take 6 MB
	lb   *socklb.Balancer                       // nil if the kernel does not support it
	led  map[string]map[netip.Addr][]netip.Addr // backends by network and virtual IP; belongs to the holder of Overlay.ioLock
}

func newSockets(log *slog.Logger) *sockets {
	return &sockets{log: log, led: map[string]map[netip.Addr][]netip.Addr{}}
}

// balancer returns nil if the kernel does not support it.
func (s *sockets) balancer() *socklb.Balancer {
	s.load.Do(func() {
		root, err := socklb.Root()
		if err == nil {
			s.lb, err = socklb.New(root)
		}
		if err != nil {
			s.log.Info("this kernel does not support eBPF for virtual IPs, nftables rules translate each packet", "err", err)
		}
	})
	return s.lb
}

func (s *sockets) close() error {
	s.load.Do(func() {})
	if s.lb == nil {
		return nil
	}
	return s.lb.Close()
}

// follow updates the backends of a network. v is nil if the network was removed. It returns an error only if
// connections would still go to removed tasks.
func (s *sockets) follow(id string, v *view) error {
	now, vni := map[netip.Addr][]netip.Addr{}, uint32(0)
	if v != nil && !v.net.Ingress {
		vni = v.net.VNI
		for _, all := range []map[string]*target{v.targets, v.ipv6Targets} {
			for _, t := range all {
				if t.svc.VIP.IsValid() && !t.svc.BySource { // the programs have no source affinity
					now[t.svc.VIP] = t.weightedBackends()
				}
			}
		}
	}
	was := s.led[id]
	if len(was)+len(now) == 0 || s.balancer() == nil {
		return nil
	}
	var errs []error
	for vip := range was {
		if now[vip] == nil {
			errs = append(errs, s.lb.Lead(vni, vip, nil))
		}
	}
	for vip, backends := range now {
		if slices.Equal(was[vip], backends) {
			continue
		}
		if err := s.lb.Lead(vni, vip, backends); err != nil {
			s.log.Warn("cannot use eBPF for a virtual IP, nftables rules translate its packets", "address", vip, "err", err)
			errs = append(errs, s.lb.Lead(vni, vip, nil))
			delete(now, vip)
		}
	}
	s.led[id] = now
	if len(now) == 0 {
		delete(s.led, id)
	}
	return errors.Join(errs...)
}

// enableVIPs enables the virtual IPs of a namespace's networks after these have changed.
func (s *sockets) enableVIPs(sb *sandbox, was, now *taskRules) error {
	if len(was.in())+len(now.in()) == 0 || s.balancer() == nil {
		return nil
	}
	if sb.cookie == 0 {
		cookie, err := socklb.Cookie(sb.wire.ns)
		if err != nil {
			return err
		}
		sb.cookie = cookie
	}
	for _, vni := range was.in() {
		if !slices.Contains(now.in(), vni) {
			if err := s.lb.Leave(sb.cookie, vni); err != nil {
				return err
			}
		}
	}
	for _, vni := range now.in() {
		if !slices.Contains(was.in(), vni) {
			if err := s.lb.Join(sb.cookie, vni); err != nil {
				s.log.Warn("cannot use eBPF for a container's connections, nftables rules translate their packets", "namespace", sb.path, "err", err)
			}
		}
	}
	return nil
}

func (r *taskRules) in() []uint32 {
	if r == nil {
		return nil
	}
	return r.networks
}

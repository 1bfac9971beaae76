package lease

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ipam"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const (
	resync       = time.Minute      // interval of checks for unused addresses
	retry        = 5 * time.Second  // delay after a plugin has failed
	removalPoll  = time.Second      // interval of checks whether a removed network is unused
	callsTimeout = 30 * time.Second // timeout for all calls of one pass over a network
)

// Loop requests and releases addresses. The leader runs it.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	Plugins ipam.Plugins // nil if there are none
	Log     *slog.Logger
}

// Run works until ctx ends or this manager stops leading (errs.ErrNotLeader). Each plugin has a
// goroutine of its own, so that a slow one does not delay others.
func (l *Loop) Run(ctx context.Context) error {
	wake, stop := l.Store.Watch(store.KindNetwork)
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		// "" stands for the networks without a plugin.
		for known := map[string]bool{"": true}; ; {
			for _, n := range l.Store.View().Networks() {
				if name := n.Plugin(); !known[name] {
					known[name] = true
					g.Go(func() error { return l.follow(ctx, ipam.Driver{Plugins: l.Plugins, Name: name}) })
				}
			}
			select {
			case <-wake:
			case <-ctx.Done():
				return nil
			}
		}
	})
	return g.Wait()
}

// follow requests and releases the addresses of one plugin's networks.
func (l *Loop) follow(ctx context.Context, d ipam.Driver) error {
	wake, stop := l.Store.Watch(store.KindNetwork)
	defer stop()
	droppedAt := map[string]time.Time{} // since when a network has addresses to release
	for {
		timeout, changed := resync, wake
		for _, n := range l.Store.View().Networks() {
			if n.Plugin() != d.Name {
				continue
			}
			if n.Leased == nil || len(n.Leased.Back) == 0 {
				delete(droppedAt, n.ID)
			} else if droppedAt[n.ID].IsZero() {
				droppedAt[n.ID] = time.Now()
			}
			rested := !droppedAt[n.ID].IsZero() && time.Since(droppedAt[n.ID]) >= resync
			err := l.serve(ctx, d, n, rested)
			switch {
			case ctx.Err() != nil:
				return nil
			case errors.Is(err, errs.ErrNotLeader):
				return err
			case err != nil:
				l.Log.Debug("call to an IPAM plugin failed, will retry", "network", n.Spec.Name, "err", err)
				timeout, changed = retry, nil // changes of networks must not cut the delay short
			case n.PendingDelete: // the end of its last tasks does not change the network
				timeout = min(timeout, removalPoll)
			}
		}
		select {
		case <-changed:
		case <-time.After(timeout):
		case <-ctx.Done():
			return nil
		}
	}
}

// serve makes the calls that a network needs and writes the result. rested is passed to Plan.
func (l *Loop) serve(ctx context.Context, d ipam.Driver, n *cluster.Network, rested bool) error {
	v := l.Store.View()
	o := Plan(v, n, rested)
	next := n.Leased.Clone()
	// With nothing to ask, write only to clear an old error, and only once the allocator no longer reports one.
	if o.nothing() && (next.Err == "" || n.AllocErr != "") {
		return nil
	}
	next.Err = "" // do not show an old error
	err := l.ask(ctx, d, v, n, next, o)
	if err != nil {
		if next.Err = err.Error(); n.Leased == nil || n.Leased.Err != next.Err {
			l.Log.Warn("IPAM plugin failed, will retry", "network", n.Spec.Name, "err", err)
		}
	}
	return errors.Join(l.write(ctx, d, n.ID, next), err)
}

// ask makes the calls to the plugin that an order needs, and records their results in next, also if one fails.
func (l *Loop) ask(ctx context.Context, d ipam.Driver, v store.View, n *cluster.Network, next *cluster.Leased, o order) error {
	ctx, cancel := context.WithTimeout(ctx, callsTimeout)
	defer cancel()
	if o.end {
		_, err := d.Release(ctx, leases(next))
		if err == nil {
			*next = cluster.Leased{}
		}
		return err
	}
	if o.begin {
		if err := begin(ctx, d, v, n, next); err != nil {
			return err
		}
		o.more = stockSize
	}
	next.Addrs = slices.DeleteFunc(next.Addrs, func(a netip.Addr) bool { return slices.Contains(o.drop, a) })
	next.Back = append(next.Back, o.drop...)
	next.Addrs = append(next.Addrs, o.keep...)
	next.Back = slices.DeleteFunc(next.Back, func(a netip.Addr) bool { return slices.Contains(o.keep, a) })
	if err := giveBack(ctx, d, next, o.back); err != nil {
		return err
	}
	for _, a := range o.fixedAddrs {
		if err := choose(ctx, d, next, a); err != nil {
			return err
		}
	}
	for range o.more {
		a, err := anyOf(ctx, d, next)
		if err != nil {
			return err
		}
		next.Addrs = append(next.Addrs, a)
	}
	return nil
}

// begin requests the IPv4 subnets of a network: those that the user has named, or one that no
// other network has. The IPv6 subnet is assigned by the swarm, because its addresses are derived
// from IPv4 addresses.
func begin(ctx context.Context, d ipam.Driver, v store.View, n *cluster.Network, next *cluster.Leased) error {
	_, space, err := d.AddressSpaces(ctx)
	if err != nil {
		return err
	}
	inUse := func(p netip.Prefix) bool {
		return slices.ContainsFunc(v.Networks(), func(o *cluster.Network) bool {
			return o.ID != n.ID && slices.ContainsFunc(o.Subnets(), func(s cluster.Subnet) bool { return s.Prefix.Overlaps(p) })
		})
	}
	var all, toRelease []ipam.Lease
	record := func(s ipam.Subnet, leases []ipam.Lease) {
		all = append(all, leases...)
		next.Subnets, next.Pools = append(next.Subnets, cluster.Subnet{Prefix: s.Prefix, Gateway: s.Gateway}), append(next.Pools, s.Pool)
		for _, l := range leases {
			if l.Addr.IsValid() {
				next.Own = append(next.Own, l.Addr)
			}
		}
	}
	requests := wanted(n)
	for i := 0; i < len(requests) && err == nil; i++ {
		var s ipam.Subnet
		var got, unused []ipam.Lease
		if requests[i].Prefix.IsValid() {
			s, got, err = d.Allocate(ctx, space, requests[i])
		} else {
			s, got, unused, err = d.Choose(ctx, space, requests[i], inUse)
		}
		toRelease = append(toRelease, unused...)
		record(s, got)
	}
	if err != nil { // release everything and try again later
		toRelease = append(toRelease, all...)
		*next = cluster.Leased{}
	}
	if len(toRelease) > 0 {
		_, releaseErr := d.Release(context.WithoutCancel(ctx), toRelease)
		err = errors.Join(err, releaseErr)
	}
	return err
}

// wanted returns the subnets that the user has named.
func wanted(n *cluster.Network) (all []ipam.Subnet) {
	o := n.Spec.IPAMOptions
	for _, c := range o.Configs {
		if !c.Subnet.Addr().Is4() {
			continue
		}
		s := ipam.Subnet{Prefix: c.Subnet, Range: c.Range, Gateway: c.Gateway, Options: o.Driver.Options}
		for _, a := range n.Reserved {
			if c.Subnet.Contains(a) {
				s.Reserved = append(s.Reserved, a)
			}
		}
		slices.SortFunc(s.Reserved, netip.Addr.Compare)
		all = append(all, s)
	}
	if len(all) == 0 {
		all = append(all, ipam.Subnet{Options: o.Driver.Options})
	}
	return all
}

// choose requests a particular address, and records in next.Chosen "" or the reason why the plugin has refused it.
func choose(ctx context.Context, d ipam.Driver, next *cluster.Leased, a netip.Addr) error {
	_, err := d.Address(ctx, subnetOf(next, a), a, "")
	reason := ""
	switch {
	case err != nil && ctx.Err() != nil:
		return err
	case err != nil:
		reason = err.Error()
	}
	if next.Chosen == nil {
		next.Chosen = map[netip.Addr]string{}
	}
	next.Chosen[a] = reason
	return nil
}

// anyOf requests any free address in one of the network's subnets.
func anyOf(ctx context.Context, d ipam.Driver, next *cluster.Leased) (a netip.Addr, err error) {
	for _, s := range next.Subnets {
		if a, err = d.Address(ctx, subnetOf(next, s.Prefix.Addr()), netip.Addr{}, ""); err == nil {
			break
		}
	}
	return a, err
}

func subnetOf(l *cluster.Leased, a netip.Addr) ipam.Subnet {
	return ipam.Subnet{Prefix: l.Subnets.Of(a), Pool: l.Pool(a)}
}

// giveBack releases addresses, and removes from next.Back those that the plugin has taken back.
func giveBack(ctx context.Context, d ipam.Driver, next *cluster.Leased, addrs []netip.Addr) error {
	var toRelease []ipam.Lease
	for _, a := range addrs {
		toRelease = append(toRelease, ipam.Lease{Pool: next.Pool(a), Addr: a})
	}
	unreleased, err := d.Release(ctx, toRelease)
	next.Back = slices.DeleteFunc(next.Back, func(a netip.Addr) bool {
		return slices.Contains(addrs, a) && !slices.Contains(unreleased, ipam.Lease{Pool: next.Pool(a), Addr: a})
	})
	return err
}

// leases returns everything that a network has from its plugin. It must be released in reverse
// order.
func leases(l *cluster.Leased) (all []ipam.Lease) {
	for _, p := range l.Pools {
		all = append(all, ipam.Lease{Pool: p})
	}
	addrs := slices.Concat(l.Own, l.Addrs, l.Back)
	for a, reason := range l.Chosen {
		if reason == "" {
			addrs = append(addrs, a)
		}
	}
	for _, a := range addrs {
		all = append(all, ipam.Lease{Pool: l.Pool(a), Addr: a})
	}
	return all
}

// write writes Network.Leased, which nothing else writes.
func (l *Loop) write(ctx context.Context, d ipam.Driver, id string, next *cluster.Leased) error {
	for {
		n := l.Store.View().Network(id)
		if n == nil { // the network was deleted, so release everything
			_, err := d.Release(ctx, leases(next))
			return err
		}
		if reflect.DeepEqual(n.Leased, next) {
			return nil
		}
		c := *n
		c.Leased = next
		if err := l.Propose(ctx, store.Networks.Update(&c)); !errors.Is(err, errs.ErrStale) {
			return err
		}
	}
}

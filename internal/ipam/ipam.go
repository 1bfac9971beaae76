// Package ipam allocates subnets and addresses from a plugin, with Docker's IPAM driver protocol. It is
// stateless: callers store each allocation as a Lease and release it. network uses it for local networks, and
// lease for those of a swarm.
package ipam

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Kind is the interface name of IPAM plugins.
const Kind = "IpamDriver"

// callTimeout bounds each call.
const callTimeout = 10 * time.Second

// Option names and values of a RequestAddress call.
const (
	optType    = "RequestAddressType"
	optGateway = "com.docker.network.gateway"
	optMAC     = "com.docker.network.endpoint.macaddress"
)

// Plugins calls plugins. If a plugin rejects a request, the error is errdefs.ErrInvalidArgument. If it is
// missing or does not respond in time, the error is errdefs.ErrUnavailable.
type Plugins interface {
	Call(ctx context.Context, plugin, kind, method string, timeout time.Duration, in, out any) error
}

// Driver is a client for one IPAM plugin.
type Driver struct {
	Plugins Plugins
	Name    string
}

// Lease is an allocated address of a pool or, if Addr is zero, the pool itself.
type Lease struct {
	Pool string // the plugin's id of the pool
	Addr netip.Addr
}

// Subnet is a request for a subnet, and also its result.
type Subnet struct {
	IPv6      bool
	Prefix    netip.Prefix // if zero, the plugin chooses
	Range     netip.Prefix // the range to allocate addresses from; if zero, the whole subnet
	Gateway   netip.Addr   // if zero, the plugin chooses
	NoGateway bool         // if set and Gateway is zero, no gateway address is requested
	Reserved  []netip.Addr // reserved (auxiliary) addresses
	Options   map[string]string
	Pool      string // the plugin's id of the pool
}

func (d Driver) call(ctx context.Context, method string, in, out any) error {
	if d.Plugins == nil {
		return errs.Unavailablef("plugin %q: there are no plugins here", d.Name)
	}
	return d.Plugins.Call(ctx, d.Name, Kind, Kind+"."+method, callTimeout, in, out)
}

// Capabilities has the capabilities that a plugin advertises.
type Capabilities struct {
	RequiresMACAddress    bool // address requests must have the endpoint's MAC address
	RequiresRequestReplay bool // allocations must be requested again after the daemon restarts
}

// Capabilities returns the plugin's capabilities. A plugin that does not implement the call has none.
func (d Driver) Capabilities(ctx context.Context) (n Capabilities, err error) {
	err = d.call(ctx, "GetCapabilities", nil, &n)
	if errdefs.IsInvalidArgument(err) {
		err = nil
	}
	return n, err
}

// AddressSpaces returns the plugin's default address spaces for local and for multi-host networks.
func (d Driver) AddressSpaces(ctx context.Context) (local, global string, err error) {
	var resp struct{ LocalDefaultAddressSpace, GlobalDefaultAddressSpace string }
	err = d.call(ctx, "GetDefaultAddressSpaces", nil, &resp)
	return resp.LocalDefaultAddressSpace, resp.GlobalDefaultAddressSpace, err
}

// Allocate allocates a subnet with its gateway and reserved addresses. It returns the leases of all that was
// allocated, even with an error.
func (d Driver) Allocate(ctx context.Context, space string, s Subnet) (Subnet, []Lease, error) {
	var resp struct {
		PoolID, Pool string
		Data         map[string]string
	}
	err := d.call(ctx, "RequestPool", struct {
		AddressSpace, Pool, SubPool string
		Options                     map[string]string
		V6                          bool
	}{space, stringOrEmpty(s.Prefix), stringOrEmpty(s.Range), s.Options, s.IPv6}, &resp)
	if err != nil {
		return s, nil, err
	}
	leases := []Lease{{Pool: resp.PoolID}}
	given, err := netip.ParsePrefix(resp.Pool)
	// The answer must be a proper subnet of the requested family and, if one was requested, that subnet.
	if err != nil || given != given.Masked() || given.Bits() == 0 || given.Addr().Is6() != s.IPv6 || s.Prefix.IsValid() && given != s.Prefix {
		return s, leases, errs.Invalidf("plugin %q gives %q for a subnet", d.Name, cmp.Or(sanitize.Cut(resp.Pool, 50), "nothing"))
	}
	s.Prefix, s.Pool = given, resp.PoolID
	if gw, err := netip.ParsePrefix(resp.Data[optGateway]); err == nil && !s.Gateway.IsValid() && given.Contains(gw.Addr()) {
		s.Gateway = gw.Addr() // the plugin has allocated it with the pool
	} else if !s.NoGateway || s.Gateway.IsValid() {
		a, err := d.address(ctx, s, s.Gateway, map[string]string{optType: optGateway})
		if err != nil {
			return s, leases, fmt.Errorf("failed to allocate gateway (%s): %w", stringOrEmpty(s.Gateway), err)
		}
		s.Gateway, leases = a, append(leases, Lease{s.Pool, a})
	}
	for _, a := range s.Reserved {
		if _, err := d.address(ctx, s, a, nil); err != nil {
			return s, leases, fmt.Errorf("failed to allocate secondary ip address (%s): %w", a, err)
		}
		leases = append(leases, Lease{s.Pool, a})
	}
	return s, leases, nil
}

// maxOverlaps is how many overlapping subnets Choose tries before it gives up.
const maxOverlaps = 16

// Choose is like Allocate, but lets the plugin choose subnets until one is not in use. It holds the overlapping
// ones meanwhile, because the plugin would offer them again, and returns their leases for the caller to
// release.
func (d Driver) Choose(ctx context.Context, space string, want Subnet, inUse func(netip.Prefix) bool) (s Subnet, leases, overlapping []Lease, err error) {
	for range maxOverlaps {
		s, leases, err = d.Allocate(ctx, space, want)
		if err != nil || !inUse(s.Prefix) {
			return s, leases, overlapping, err
		}
		overlapping = append(overlapping, leases...)
	}
	return want, nil, overlapping, errs.Deniedf("plugin %q: each of the %d subnets that it offers overlaps with one in use", d.Name, maxOverlaps)
}

// Address allocates an address of a subnet. If wanted is zero, the plugin chooses. mac is the endpoint's MAC
// address, for plugins that require it.
func (d Driver) Address(ctx context.Context, s Subnet, wanted netip.Addr, mac string) (netip.Addr, error) {
	var options map[string]string
	if mac != "" {
		options = map[string]string{optMAC: mac}
	}
	return d.address(ctx, s, wanted, options)
}

// address calls RequestAddress. If the answer is outside the subnet or is not the wanted address, it releases that
// address again and returns an error.
func (d Driver) address(ctx context.Context, s Subnet, wanted netip.Addr, options map[string]string) (netip.Addr, error) {
	var resp struct{ Address string }
	err := d.call(ctx, "RequestAddress", struct {
		PoolID, Address string
		Options         map[string]string
	}{s.Pool, stringOrEmpty(wanted), options}, &resp)
	if err != nil {
		return netip.Addr{}, err
	}
	given, err := netip.ParsePrefix(resp.Address)
	if a := given.Addr(); err == nil && s.Prefix.Contains(a) && (!wanted.IsValid() || a == wanted) {
		return a, nil
	}
	err = errs.Invalidf("plugin %q gives %q for an address of %s", d.Name, cmp.Or(sanitize.Cut(resp.Address, 50), "nothing"), s.Prefix)
	if given.IsValid() {
		err = errors.Join(err, d.release(ctx, Lease{s.Pool, given.Addr()}))
	}
	return netip.Addr{}, err
}

// Release releases leases in reverse order. If the plugin is unavailable, it returns the remaining ones with
// the error. A lease whose release the plugin rejects counts as released.
func (d Driver) Release(ctx context.Context, leases []Lease) (remaining []Lease, err error) {
	for remaining = leases; len(remaining) > 0; remaining = remaining[:len(remaining)-1] {
		if err := d.release(ctx, remaining[len(remaining)-1]); err != nil && !errdefs.IsInvalidArgument(err) {
			return remaining, err
		}
	}
	return nil, nil
}

func (d Driver) release(ctx context.Context, l Lease) error {
	if !l.Addr.IsValid() {
		return d.call(ctx, "ReleasePool", struct{ PoolID string }{l.Pool}, &struct{}{})
	}
	return d.call(ctx, "ReleaseAddress", struct{ PoolID, Address string }{l.Pool, l.Addr.String()}, &struct{}{})
}

// stringOrEmpty formats an address or a subnet for the protocol, where the zero value is "".
func stringOrEmpty[T interface {
	comparable
	String() string
}](a T) string {
	if a == *new(T) {
		return ""
	}
	return a.String()
}

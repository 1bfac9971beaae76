package membership

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
)

// DefaultPort is the cluster port.
const DefaultPort = 2377

// Interface is a network interface of the host.
type Interface struct {
	Name     string
	Up       bool
	Loopback bool
	Addrs    []netip.Addr
	Subnets  []netip.Prefix // of Addrs
}

// Host provides the addresses of the machine.
type Host interface {
	Interfaces() ([]Interface, error)
	// IsLocal reports whether the machine has the address, so that a socket can be bound to it.
	IsLocal(netip.Addr) bool
}

// thisHost is the network namespace of this process.
type thisHost struct{}

func (thisHost) Interfaces() ([]Interface, error) {
	all, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("network interfaces: %w", err)
	}
	var out []Interface
	for _, i := range all {
		x := Interface{Name: i.Name, Up: i.Flags&net.FlagUp != 0, Loopback: i.Flags&net.FlagLoopback != 0}
		addrs, err := i.Addrs()
		if err != nil {
			continue // it was just removed
		}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				x.Addrs = append(x.Addrs, p.Addr().Unmap())
				x.Subnets = append(x.Subnets, p.Masked())
			}
		}
		out = append(out, x)
	}
	return out, nil
}

func (thisHost) IsLocal(a netip.Addr) bool {
	c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(a, 0)))
	if err != nil {
		return false
	}
	c.Close()
	return true
}

// Docker's texts.
var (
	errBadListen    = errs.Invalidf("listen address must be an IP address or network interface (with optional port number)")
	errBadAdvertise = errs.Invalidf("advertise address must be a non-zero IP address or network interface (with optional port number)")
	errBadDataPath  = errs.Invalidf("data path address must be a non-zero IP address or network interface (without a port number)")
	errNoIP         = errs.Invalidf("could not find the system's IP address")
)

// addresses are the addresses of a node.
type addresses struct {
	Listen    netip.AddrPort // address may be unspecified
	Advertise netip.AddrPort
	Data      netip.Addr
	// Interface is the interface with the advertised address. It is empty if no interface of this
	// host has it.
	Interface string `json:",omitempty"`
}

// chooser selects the addresses of a node from the user's options.
type chooser struct {
	host Host
	// advertise is the daemon's option --swarm-default-advertise-addr.
	advertise string
	// forwarded accepts addresses that this host does not have, but that are forwarded to it, as by NAT. They only work
	// in a swarm with an underlay.
	forwarded bool
}

// splitAddr splits HOST[:PORT]. Without a port it returns port 0. For invalid input it returns errInvalid.
func splitAddr(s string, errInvalid error) (host string, port uint16, err error) {
	if _, err := netip.ParseAddr(s); err == nil {
		return s, 0, nil // an address without a port, possibly IPv6
	}
	if a, err := netip.ParseAddr(strings.Trim(s, "[]")); err == nil && a.Is6() && s == "["+a.String()+"]" {
		return a.String(), 0, nil
	}
	host, p, err := net.SplitHostPort(s)
	if err != nil {
		if strings.ContainsAny(s, ":[]") {
			return "", 0, errInvalid
		}
		return s, 0, nil
	}
	n, err := strconv.ParseUint(p, 10, 16)
	if err != nil || n == 0 {
		return "", 0, errInvalid
	}
	return host, uint16(n), nil
}

// listen returns the address to listen on. If want is empty, that is 0.0.0.0 with DefaultPort.
func (c chooser) listen(want string) (netip.AddrPort, error) {
	if want == "" {
		want = "0.0.0.0"
	}
	host, port, err := splitAddr(want, errBadListen)
	if err != nil {
		return netip.AddrPort{}, err
	}
	if port == 0 {
		port = DefaultPort
	}
	a, found, err := c.byInterface(host)
	if err != nil {
		return netip.AddrPort{}, err
	}
	if !found {
		if a, err = netip.ParseAddr(host); err != nil {
			return netip.AddrPort{}, errBadListen
		}
		if a = a.Unmap(); !a.IsUnspecified() && !c.host.IsLocal(a) {
			return netip.AddrPort{}, errs.Invalidf("listen address %s is not an address of this host", a)
		}
	}
	return netip.AddrPortFrom(a, port), nil
}

// choose returns all addresses. detected is the local address of a connection to a manager, or
// zero. It is advertised if the user does not name an address.
func (c chooser) choose(listen, advertise, data string, detected netip.Addr) (addresses, error) {
	var out addresses
	var err error
	if out.Listen, err = c.listen(listen); err != nil {
		return out, err
	}
	if out.Advertise, err = c.advertised(advertise, out.Listen, detected); err != nil {
		return out, err
	}
	if out.Listen.Addr() == netip.IPv4Unspecified() && out.Advertise.Addr().Is6() {
		out.Listen = netip.AddrPortFrom(netip.IPv6Unspecified(), out.Listen.Port()) // includes IPv4
	}
	out.Interface = c.interfaceOf(out.Advertise.Addr())
	out.Data = out.Advertise.Addr()
	if data != "" {
		out.Data, err = c.resolve(data, "data path", errBadDataPath)
	}
	return out, err
}

// interfaceOf returns the name of the interface that has an address, or an empty string.
func (c chooser) interfaceOf(a netip.Addr) string {
	all, err := c.host.Interfaces()
	if err != nil {
		return "" // the address will not be updated
	}
	for _, i := range all {
		if slices.Contains(i.Addrs, a) {
			return i.Name
		}
	}
	return ""
}

// refresh updates the addresses of a node after a restart of the daemon, if its interface has
// another address now.
func (c chooser) refresh(a addresses) addresses {
	old := a.Advertise.Addr()
	if a.Interface == "" {
		a.Interface = c.interfaceOf(old) // none was recorded, for example because it had no address yet
		return a
	}
	if c.host.IsLocal(old) {
		return a
	}
	current, found, err := c.byInterface(a.Interface)
	if err != nil || !found || current.IsLinkLocalUnicast() { // it may not have an address yet
		return a
	}
	a.Advertise = netip.AddrPortFrom(current, a.Advertise.Port())
	if a.Listen.Addr() == old {
		a.Listen = netip.AddrPortFrom(current, a.Listen.Port())
	}
	if a.Data == old {
		a.Data = current
	}
	return a
}

// advertised returns the address to advertise. It is the first that is set of: want, the daemon's default, a specific
// listen address, detected, and the only address of the host.
func (c chooser) advertised(want string, listen netip.AddrPort, detected netip.Addr) (netip.AddrPort, error) {
	port := listen.Port()
	switch {
	case want != "":
		host, p, err := splitAddr(want, errBadAdvertise)
		if err != nil {
			return netip.AddrPort{}, err
		}
		if p != 0 {
			port = p
		}
		a, err := c.resolve(host, "advertise", errBadAdvertise)
		return netip.AddrPortFrom(a, port), err
	case c.advertise != "":
		a, err := c.resolve(c.advertise, "default advertise",
			errs.Invalidf("default advertise address must be a non-zero IP address or network interface (without a port number)"))
		return netip.AddrPortFrom(a, port), err
	case !listen.Addr().IsUnspecified():
		return listen, nil
	case detected.IsValid():
		return netip.AddrPortFrom(detected, port), nil
	}
	a, err := c.system()
	return netip.AddrPortFrom(a, port), err
}

// resolve returns an address that is given directly or as the name of an interface. purpose names the address in
// errors, and errInvalid is returned if s is neither.
func (c chooser) resolve(s, purpose string, errInvalid error) (netip.Addr, error) {
	a, found, err := c.byInterface(s)
	if err != nil || found {
		return a, err
	}
	a, err = netip.ParseAddr(s)
	if err != nil || a.IsUnspecified() || a.IsMulticast() {
		return netip.Addr{}, errInvalid
	}
	if a = a.Unmap(); !c.forwarded && !c.host.IsLocal(a) {
		return netip.Addr{}, errs.Invalidf("%s address %s is not an address of this host", purpose, a)
	}
	return a, nil
}

// byInterface returns the only address of the interface with a name, and whether there is such an interface. IPv4 is
// preferred.
func (c chooser) byInterface(name string) (netip.Addr, bool, error) {
	all, err := c.host.Interfaces()
	if err != nil {
		return netip.Addr{}, false, err
	}
	for _, i := range all {
		if i.Name != name {
			continue
		}
		v4, v6 := families(i.Addrs)
		for _, f := range []struct {
			name  string
			addrs []netip.Addr
		}{{"IPv4", v4}, {"IPv6", v6}} {
			switch {
			case len(f.addrs) > 1:
				return netip.Addr{}, false, errs.Invalidf("interface %s has more than one %s address (%s and %s)", name, f.name, f.addrs[0], f.addrs[1])
			case len(f.addrs) == 1:
				return f.addrs[0], true, nil
			}
		}
		return netip.Addr{}, false, errs.Invalidf("interface %s has no usable IPv4 or IPv6 address", name)
	}
	return netip.Addr{}, false, nil
}

// families splits addresses by family, and drops link-local IPv6 addresses.
func families(addrs []netip.Addr) (v4, v6 []netip.Addr) {
	for _, a := range addrs {
		switch {
		case a.Is4():
			v4 = append(v4, a)
		case !a.IsLinkLocalUnicast():
			v6 = append(v6, a)
		}
	}
	return v4, v6
}

// system returns the host's only IPv4 address or, if it has none, its only IPv6 address.
func (c chooser) system() (netip.Addr, error) {
	all, err := c.host.Interfaces()
	if err != nil {
		return netip.Addr{}, err
	}
	for _, v := range []func(Interface) []netip.Addr{
		func(i Interface) []netip.Addr { v4, _ := families(i.Addrs); return v4 },
		func(i Interface) []netip.Addr { _, v6 := families(i.Addrs); return v6 },
	} {
		a, err := onlyOne(all, v)
		if err != nil || a.IsValid() {
			return a, err
		}
	}
	return netip.Addr{}, errNoIP
}

// onlyOne returns the host's only address among those that addrsOf selects. It is zero if there is
// none, and an error if there are several.
func onlyOne(all []Interface, addrsOf func(Interface) []netip.Addr) (netip.Addr, error) {
	var found netip.Addr
	var foundOn string
	for _, i := range all {
		addrs := addrsOf(i)
		if !i.Up || i.Loopback || isContainerInterface(i.Name) || len(addrs) == 0 {
			continue
		}
		if len(addrs) > 1 {
			return netip.Addr{}, errs.Invalidf("could not choose an IP address to advertise since this system has multiple addresses on interface %s (%s and %s)", i.Name, addrs[0], addrs[1])
		}
		if found.IsValid() {
			return netip.Addr{}, errs.Invalidf("could not choose an IP address to advertise since this system has multiple addresses on different interfaces (%s on %s and %s on %s)", found, foundOn, addrs[0], i.Name)
		}
		found, foundOn = addrs[0], i.Name
	}
	return found, nil
}

// isContainerInterface reports whether an interface belongs to containers.
func isContainerInterface(name string) bool {
	for _, p := range []string{"docker", "br-", "veth", "skep", "sk-", "skx-", "skv"} {
		if strings.HasPrefix(name, p) {
			return true
		}
	}
	return false
}

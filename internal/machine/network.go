package machine

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// The network of a fleet on the host consists of a bridge with an address of the host, a veth pair
// for each machine, an nftables table for NAT and one for partitions.

const firstHost = 11 // last byte of the first machine's address; the host has 1

// addrOf returns the address in subnet whose last byte is n.
func addrOf(subnet netip.Prefix, n int) netip.Addr {
	b := subnet.Addr().As4()
	b[3] = byte(n)
	return netip.AddrFrom4(b)
}

// ensureBridge creates the fleet's bridge. It chooses a subnet that the host does not use.
func (f *Fleet) ensureBridge() error {
	unlock, err := lockHost()
	if err != nil {
		return err
	}
	defer unlock()
	if !f.Subnet.IsValid() {
		subnet, err := freeSubnet()
		if err != nil {
			return err
		}
		f.Subnet = subnet
	}
	// Without a MAC address of its own, a bridge takes the lowest one of its ports. When that port is
	// removed, packets from machines to the host are lost for a while.
	mac := cluster.MAC(addrOf(f.Subnet, 1))
	br := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: f.Bridge, HardwareAddr: mac[:]}}
	if err := netlink.LinkAdd(br); err != nil && !errors.Is(err, os.ErrExist) {
		return fmt.Errorf("bridge %s: %w", f.Bridge, err)
	}
	link, err := netlink.LinkByName(f.Bridge)
	if err != nil {
		return err
	}
	addr := &netlink.Addr{IPNet: &net.IPNet{IP: addrOf(f.Subnet, 1).AsSlice(), Mask: net.CIDRMask(f.Subnet.Bits(), 32)}}
	if err := netlink.AddrReplace(link, addr); err != nil {
		return fmt.Errorf("bridge %s: address: %w", f.Bridge, err)
	}
	if err := netlink.LinkSetUp(link); err != nil {
		return err
	}
	// Machines reach other networks through the host.
	return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o644)
}

// lockHost prevents that two fleets choose the same subnet at the same time.
func lockHost() (unlock func(), err error) {
	run, err := os.Open("/run")
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(run.Fd()), syscall.LOCK_EX); err != nil {
		run.Close()
		return nil, err
	}
	return func() { run.Close() }, nil
}

// freeSubnet returns the first subnet of 10.77.0.0/24, 10.78.0.0/24, … that does not overlap with a
// route of the host.
func freeSubnet() (netip.Prefix, error) {
	routes, err := netlink.RouteList(nil, netlink.FAMILY_V4)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) { // if a dump was interrupted, only the newest routes may be missing
		return netip.Prefix{}, err
	}
	for n := 77; n < 128; n++ {
		p := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(n), 0, 0}), 24)
		taken := false
		for _, r := range routes {
			if r.Dst == nil || r.Dst.IP == nil {
				continue
			}
			a, _ := netip.AddrFromSlice(r.Dst.IP.To4())
			ones, _ := r.Dst.Mask.Size()
			taken = taken || ones > 0 && netip.PrefixFrom(a, ones).Overlaps(p) // the default route does not count
		}
		if !taken {
			return p, nil
		}
	}
	return netip.Prefix{}, errs.Unavailablef("no free subnet between 10.77.0.0/24 and 10.127.0.0/24 for the machines")
}

// plug creates a machine's veth pair: one end is a port of the bridge, the other is eth0 in the
// network namespace of the machine's first process.
func (f *Fleet) plug(m *Machine, pid int) error {
	if err := unplug(m); err != nil {
		return err
	}
	br, err := netlink.LinkByName(f.Bridge)
	if err != nil {
		return err
	}
	mac := cluster.MAC(m.Addr)
	veth := &netlink.Veth{
		LinkAttrs:        netlink.LinkAttrs{Name: m.Link, MasterIndex: br.Attrs().Index, TxQLen: 1000, Flags: net.FlagUp},
		PeerName:         "eth0",
		PeerHardwareAddr: net.HardwareAddr(mac[:]),
		PeerNamespace:    netlink.NsPid(pid),
	}
	if err := netlink.LinkAdd(veth); err != nil {
		return fmt.Errorf("machine %s: cable %s: %w", m.Name, m.Link, err)
	}
	link, err := netlink.LinkByName(m.Link)
	if err != nil {
		return err
	}
	return netlink.LinkSetUp(link)
}

// unplug deletes a machine's veth pair. The kernel also deletes it, with the namespace, at any time after the machine's
// last process has ended.
func unplug(m *Machine) error {
	link, err := netlink.LinkByName(m.Link)
	if err != nil {
		return nil // it is gone, or goes with the namespace
	}
	if err := netlink.LinkDel(link); !errors.Is(err, unix.ENODEV) {
		return err
	}
	return nil
}

// removeNetwork removes the fleet's bridge and tables from the host.
func (f *Fleet) removeNetwork() error {
	if link, err := netlink.LinkByName(f.Bridge); err == nil {
		if err := netlink.LinkDel(link); err != nil {
			return err
		}
	}
	c, err := nftables.New()
	if err != nil {
		return err
	}
	if err := f.dropTables(c); err != nil {
		return err
	}
	return c.Flush()
}

// dropTables removes the fleet's tables with the next flush.
func (f *Fleet) dropTables(c *nftables.Conn) error {
	tables, err := c.ListTables()
	if err != nil {
		return err
	}
	for _, t := range tables {
		if t.Name == f.Bridge {
			c.DelTable(t)
		}
	}
	return nil
}

// bridgePrefix is the prefix of the names of all fleets' bridges.
const bridgePrefix = "skm"

// firewall replaces the fleet's nftables tables. They masquerade traffic to other networks, reject
// traffic to other fleets, and drop packets between machines on different sides of a partition.
func (f *Fleet) firewall() error {
	c, err := nftables.New()
	if err != nil {
		return err
	}
	return f.writeTables(c)
}

// writeTables replaces the fleet's tables in one transaction, so that a partition has no gap.
func (f *Fleet) writeTables(c *nftables.Conn) error {
	ms, err := f.List()
	if err != nil {
		return err
	}
	if err := f.dropTables(c); err != nil {
		return err
	}
	ip := c.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: f.Bridge})
	post := c.AddChain(&nftables.Chain{Name: "outward", Table: ip, Type: nftables.ChainTypeNAT,
		Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityNATSource})
	net4, mask := f.Subnet.Masked().Addr().AsSlice(), net.CIDRMask(f.Subnet.Bits(), 32)
	c.AddRule(&nftables.Rule{Table: ip, Chain: post, Exprs: []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: 12, Len: 4}, // source address
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: mask, Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: net4},
		&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: ifname(f.Bridge)},
		&expr.Masq{},
	}})
	fleets := c.AddTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: f.Bridge})
	routed := c.AddChain(&nftables.Chain{Name: "fleets", Table: fleets, Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter})
	c.AddRule(&nftables.Rule{Table: fleets, Chain: routed, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: ifname(f.Bridge)},
		&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: ifname(f.Bridge)},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte(bridgePrefix)}, // unpadded, so it matches as a prefix
		&expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_ADMIN_PROHIBITED},
	}})
	l2 := c.AddTable(&nftables.Table{Family: nftables.TableFamilyBridge, Name: f.Bridge})
	fwd := c.AddChain(&nftables.Chain{Name: "partition", Table: l2, Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter})
	for _, a := range ms {
		for _, b := range ms {
			if a.Side == b.Side {
				continue
			}
			c.AddRule(&nftables.Rule{Table: l2, Chain: fwd, Exprs: []expr.Any{
				&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
				&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: ifname(a.Link)},
				&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
				&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: ifname(b.Link)},
				&expr.Verdict{Kind: expr.VerdictDrop},
			}})
		}
	}
	return c.Flush()
}

// ifname pads the name of an interface to IFNAMSIZ, so that nftables compares the whole name.
func ifname(s string) []byte {
	b := make([]byte, 16)
	copy(b, s)
	return b
}

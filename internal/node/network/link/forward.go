package link

import (
	"encoding/binary"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Forward is a forwarding entry of a VXLAN device. It is written here because the netlink package does not
// support ports in such entries.
type Forward struct {
	MAC net.HardwareAddr
	To  netip.AddrPort
	// Via is the index of the interface by which packets leave. If it is zero, routing selects one, even if the
	// device has a lower interface. Forwards does not read it.
	Via int
}

// SetForward adds an entry, or replaces the one for the same hardware address.
func (l *Host) SetForward(index int, f Forward) error {
	req := l.forwarding(unix.RTM_NEWNEIGH, unix.NLM_F_CREATE|unix.NLM_F_REPLACE|unix.NLM_F_ACK, index)
	req.AddData(nl.NewRtAttr(netlink.NDA_LLADDR, f.MAC))
	req.AddData(nl.NewRtAttr(netlink.NDA_DST, f.To.Addr().AsSlice()))
	req.AddData(nl.NewRtAttr(netlink.NDA_PORT, binary.BigEndian.AppendUint16(nil, f.To.Port())))
	if f.Via != 0 {
		req.AddData(nl.NewRtAttr(netlink.NDA_IFINDEX, nl.Uint32Attr(uint32(f.Via))))
	}
	_, err := req.Execute(unix.NETLINK_ROUTE, 0)
	return err
}

// RemoveForward deletes the entry for a hardware address.
func (l *Host) RemoveForward(index int, mac net.HardwareAddr) error {
	req := l.forwarding(unix.RTM_DELNEIGH, unix.NLM_F_ACK, index)
	req.AddData(nl.NewRtAttr(netlink.NDA_LLADDR, mac))
	_, err := req.Execute(unix.NETLINK_ROUTE, 0)
	return err
}

// Forwards returns the entries of a VXLAN device. port is the device's own, for entries without one.
func (l *Host) Forwards(index int, port uint16) ([]Forward, error) {
	return dump(func() (all []Forward, err error) {
		messages, err := l.forwarding(unix.RTM_GETNEIGH, unix.NLM_F_DUMP, index).Execute(unix.NETLINK_ROUTE, unix.RTM_NEWNEIGH)
		for _, m := range messages {
			n, parseErr := netlink.NeighDeserialize(m)
			if parseErr != nil || n.LinkIndex != index || n.Family != unix.AF_BRIDGE || len(n.HardwareAddr) != 6 {
				continue
			}
			to, ok := netip.AddrFromSlice(n.IP)
			attrs, parseErr := nl.ParseRouteAttr(m[unix.SizeofNdMsg:])
			if !ok || parseErr != nil {
				continue
			}
			f := Forward{MAC: n.HardwareAddr, To: netip.AddrPortFrom(to.Unmap(), port)}
			for _, a := range attrs {
				if a.Attr.Type == netlink.NDA_PORT && len(a.Value) >= 2 {
					f.To = netip.AddrPortFrom(f.To.Addr(), binary.BigEndian.Uint16(a.Value))
				}
			}
			all = append(all, f)
		}
		return all, err
	})
}

// forwarding returns a request for the entries of a VXLAN device.
func (l *Host) forwarding(kind uint16, flags, index int) *nl.NetlinkRequest {
	req := nl.NewNetlinkRequest(int(kind), flags)
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_ROUTE: l.raw}
	req.AddData(&netlink.Ndmsg{Family: unix.AF_BRIDGE, Index: uint32(index), State: netlink.NUD_PERMANENT, Flags: netlink.NTF_SELF})
	return req
}

// Package tcpprobe makes the idle end of a TCP connection send a packet, so that a firewall rule can answer it with a
// reset. A reset cannot be sent directly, because it needs a sequence number that only the two ends know.
//
// A probe looks like a repeated SYN-ACK of the other end. TCP answers that with an ACK (RFC 9293, section 3.10.7.4), and
// Linux's connection tracking passes it whatever its sequence number. A probe does not affect a connection that works.
package tcpprobe

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// Max is the most connections that callers pass to Send at once. The others are reset when they next send a packet.
const Max = 1 << 16

// Connection is a TCP connection as the end that gets the probe sees it.
type Connection struct{ Local, Remote netip.AddrPort }

// Waiting returns up to Max connections of the sockets in ns that can still receive data from one of the remote addresses.
func Waiting(ns netns.NsHandle, remotes map[netip.Addr]bool) (found []Connection, err error) {
	err = namespace.Do(ns, func() error {
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
			sockets, err := netlink.SocketDiagTCP(family)
			if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
				return fmt.Errorf("list TCP sockets: %w", err)
			}

			for _, s := range sockets {
				c := Connection{addrPort(s.ID.Source, s.ID.SourcePort), addrPort(s.ID.Destination, s.ID.DestinationPort)}
				receives := s.State == netlink.TCP_ESTABLISHED || s.State == netlink.TCP_FIN_WAIT2
				if receives && remotes[c.Remote.Addr()] && len(found) < Max {
					found = append(found, c)
				}
			}
		}

		return nil
	})

	return found, err
}

func addrPort(ip net.IP, port uint16) netip.AddrPort {
	a, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(a.Unmap(), port)
}

// Send sends one probe for each connection from ns, without blocking. It tries all of them and returns the first error.
func Send(ns netns.NsHandle, connections []Connection) error {
	if len(connections) == 0 {
		return nil
	}

	return namespace.Do(ns, func() error {
		four := slices.DeleteFunc(slices.Clone(connections), func(c Connection) bool { return c.Local.Addr().Is6() })
		six := slices.DeleteFunc(slices.Clone(connections), func(c Connection) bool { return c.Local.Addr().Is4() })

		return errors.Join(send(unix.AF_INET, four), send(unix.AF_INET6, six))
	})
}

func send(family int, connections []Connection) (first error) {
	if len(connections) == 0 {
		return nil
	}

	fd, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
	if err != nil {
		return fmt.Errorf("raw socket: %w", err)
	}
	defer unix.Close(fd)

	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 16<<20); err != nil {
		return fmt.Errorf("raw socket: %w", err)
	}

	for _, c := range connections {
		if err := unix.Sendto(fd, c.probe(), 0, sockaddr(c.Local.Addr())); err != nil && first == nil {
			first = fmt.Errorf("probe of %s: %w", c.Local, err)
		}
	}

	return first
}

func sockaddr(a netip.Addr) unix.Sockaddr {
	if a.Is4() {
		return &unix.SockaddrInet4{Addr: a.As4()}
	}

	return &unix.SockaddrInet6{Addr: a.As16()}
}

// probe returns the IP packet with a SYN-ACK from the remote end.
func (c Connection) probe() []byte {
	const tcpLen, synAck, hops = 20, 0x12, 64
	addrs := slices.Concat(c.Remote.Addr().AsSlice(), c.Local.Addr().AsSlice())

	tcp := make([]byte, tcpLen)
	binary.BigEndian.PutUint16(tcp, c.Remote.Port())
	binary.BigEndian.PutUint16(tcp[2:], c.Local.Port())
	tcp[12] = tcpLen / 4 << 4
	tcp[13] = synAck
	binary.BigEndian.PutUint16(tcp[16:], checksum(slices.Concat(addrs, []byte{0, unix.IPPROTO_TCP, 0, tcpLen}, tcp)))

	// These are the IP headers up to the addresses. The kernel fills in IPv4's length, id and checksum.
	if c.Local.Addr().Is4() {
		return slices.Concat([]byte{0x45, 8: hops, unix.IPPROTO_TCP, 0, 0}, addrs, tcp)
	}

	return slices.Concat([]byte{0x60, 5: tcpLen, unix.IPPROTO_TCP, hops}, addrs, tcp)
}

// checksum returns the Internet checksum (RFC 1071) of an even number of bytes.
func checksum(b []byte) uint16 {
	var sum uint32
	for word := range slices.Chunk(b, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}

	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}

	return ^uint16(sum)
}

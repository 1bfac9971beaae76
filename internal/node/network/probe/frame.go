// Package probe defines the test packets of network diagnosis, and sends and receives them on the device of a
// network. They do not pass the firewall rules of the hosts. Package overlay decides which packets to send.
package probe

import (
	"encoding/binary"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"
)

// EtherType is the type of test packets in encrypted networks, from the range for experiments (IEEE 802).
const EtherType = 0x88b5

// Packet is a test packet.
type Packet struct {
	Run, From string
	Size      int // without the Ethernet header
	// Offload leaves the checksum to the devices on the path, as containers do.
	Offload bool
}

const (
	vnetHeader = 10 // struct virtio_net_hdr, before each frame
	ethernet   = 14
	ip         = 20
	udp        = 8
	// MinSize is enough for all fields.
	MinSize = 160
	magic   = "skep-probe" // begins the text of each packet
)

// frame encodes a packet for a packet socket. In unencrypted networks it is a UDP packet from and to port 0 of
// 0.0.0.0, which no program receives and no kernel answers or forwards. Devices handle its checksum as usual.
func (p Packet) frame(to, from []byte, encrypted bool) []byte {
	b := make([]byte, vnetHeader+ethernet+max(p.Size, MinSize))
	eth := b[vnetHeader:]
	copy(eth, to)
	copy(eth[6:], from)
	text := fmt.Sprintln(magic, p.Run, p.From, p.Size, p.Offload)
	if encrypted {
		binary.BigEndian.PutUint16(eth[12:], EtherType)
		copy(eth[ethernet:], text)
		return b
	}
	binary.BigEndian.PutUint16(eth[12:], unix.ETH_P_IP)
	net := eth[ethernet:]
	net[0], net[8], net[9] = 0x45, 64, unix.IPPROTO_UDP // version 4 with a header of 20 bytes, TTL, protocol
	binary.BigEndian.PutUint16(net[2:], uint16(len(net)))
	binary.BigEndian.PutUint16(net[10:], ^sum(net[:ip], 0))
	seg := net[ip:]
	binary.BigEndian.PutUint16(seg[4:], uint16(len(seg)))
	copy(seg[udp:], text)
	pseudo := uint32(unix.IPPROTO_UDP + len(seg))
	if !p.Offload {
		binary.BigEndian.PutUint16(seg[6:], ^sum(seg, pseudo))
		return b
	}
	binary.BigEndian.PutUint16(seg[6:], sum(nil, pseudo))
	b[0] = unix.VIRTIO_NET_HDR_F_NEEDS_CSUM
	binary.NativeEndian.PutUint16(b[6:], ethernet+ip) // csum_start of virtio_net_hdr
	binary.NativeEndian.PutUint16(b[8:], 6)           // csum_offset: that of the checksum in the UDP header
	return b
}

// read decodes a frame. It returns false for other packets and for wrong checksums.
func read(b []byte) (p Packet, ok bool) {
	if len(b) < vnetHeader+ethernet+MinSize {
		return p, false
	}
	text := b[vnetHeader+ethernet:]
	if binary.BigEndian.Uint16(b[vnetHeader+12:]) == unix.ETH_P_IP {
		seg := text[ip:]
		// A packet that did not leave this machine may have no checksum yet.
		if b[0]&unix.VIRTIO_NET_HDR_F_NEEDS_CSUM == 0 && sum(seg, uint32(unix.IPPROTO_UDP+len(seg))) != 0xffff {
			return p, false
		}
		text = seg[udp:]
	}
	var head string
	n, _ := fmt.Sscanln(string(text[:MinSize-ip-udp]), &head, &p.Run, &p.From, &p.Size, &p.Offload)
	return p, n == 5 && head == magic && p.Size == len(b)-vnetHeader-ethernet
}

// sum returns the Internet checksum (RFC 1071) before the final complement.
func sum(b []byte, s uint32) uint16 {
	for ; len(b) > 1; b = b[2:] {
		s += uint32(b[0])<<8 | uint32(b[1])
	}
	if len(b) == 1 {
		s += uint32(b[0]) << 8
	}
	for s>>16 > 0 {
		s = s>>16 + s&0xffff
	}
	return uint16(s)
}

// Fits reports whether these strings fit into a packet.
func Fits(words ...string) bool {
	const numbers = len(magic) + len("65535") + len("false") + 5 // the other fields, separators and newline
	return len(strings.Join(words, " ")) <= MinSize-ip-udp-numbers && !strings.ContainsAny(strings.Join(words, ""), " \t\r\n")
}

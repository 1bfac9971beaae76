package udptunnel

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/probe"
)

// maxJoined is the number of packets in one call to the kernel.
const maxJoined = 45

func (s *sealer) generation() uint32 { return binary.BigEndian.Uint32(s.head[4:]) }

// send reads frames from the device and sends them to the hosts of their receivers, until the device is closed.
func (d *device) send() {
	frame, out := make([]byte, maxFrame), make([]byte, 0, 1<<16+maxJoined*(headerLen+tagLen))
	joined := true
	for {
		n, err := d.file.Read(frame)
		if err != nil {
			return
		}
		want, by := d.want.Load(), d.sealer.Load()
		to, elsewhere := want.receiver(frame[:n])
		d.port.mu.Lock()
		sock := d.port.sock
		d.port.mu.Unlock()
		if !elsewhere || sock == nil {
			continue
		}
		size := want.MTU + inner
		pieces := (n + size - 1) / size
		atOnce := min(maxJoined, 65000/(size+headerLen+tagLen))
		for i := 0; i < pieces; {
			out = out[:0]
			for last := min(pieces, i+atOnce); i < last; i++ {
				out = by.seal(out, frame[i*size:min(n, (i+1)*size)], i, pieces)
			}
			joined = write(sock, out, size+headerLen+tagLen, to, joined)
		}
	}
}

// write sends packets of the same size, except for the last one, which may be shorter. It reports whether
// the kernel supports several packets in one call (UDP_SEGMENT).
func write(sock *net.UDPConn, packets []byte, size int, to netip.AddrPort, joined bool) bool {
	if joined && len(packets) > size {
		// The control message of 64-bit kernels: length, level, type, data.
		oob := binary.NativeEndian.AppendUint64(nil, uint64(unix.CmsgLen(2)))
		oob = binary.NativeEndian.AppendUint32(oob, unix.IPPROTO_UDP)
		oob = binary.NativeEndian.AppendUint32(oob, unix.UDP_SEGMENT)
		oob = binary.NativeEndian.AppendUint64(oob, 0)
		binary.NativeEndian.PutUint16(oob[unix.CmsgLen(0):], uint16(size))
		_, _, err := sock.WriteMsgUDPAddrPort(packets, oob, to)
		if !errors.Is(err, unix.EIO) && !errors.Is(err, unix.EINVAL) {
			return true
		}
		joined = false
	}
	for len(packets) > 0 {
		one := packets[:min(size, len(packets))]
		packets = packets[len(one):]
		_, _ = sock.WriteToUDPAddrPort(one, to) // a packet may be lost
	}
	return joined
}

// receiver returns the address that a frame is sent to. An ARP request or a neighbour solicitation is
// sent to the node that has the requested address; other broadcasts are not sent.
func (n *Network) receiver(frame []byte) (netip.AddrPort, bool) {
	if len(frame) < inner {
		return netip.AddrPort{}, false
	}
	eth := frame[offloads:]
	var to netip.Addr
	switch kind := binary.BigEndian.Uint16(eth[12:]); {
	case kind == probe.EtherType:
		node, ok := n.Devices[[6]byte(eth[:6])]
		return node, ok
	case eth[0] == 2 && eth[1] == 0x42: // see cluster.MAC
		to = netip.AddrFrom4([4]byte(eth[2:6]))
	case kind == unix.ETH_P_ARP && len(eth) >= 42:
		to = netip.AddrFrom4([4]byte(eth[38:42]))
	case kind == unix.ETH_P_IPV6 && len(eth) >= 78 && eth[20] == unix.IPPROTO_ICMPV6 && eth[54] == 135: // a solicitation
		to = n.IPv4For(netip.AddrFrom16([16]byte(eth[62:78])))
	}
	node, ok := n.Nodes[to]
	return node, ok
}

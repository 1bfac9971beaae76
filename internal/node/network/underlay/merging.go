package underlay

import (
	"bytes"
	"cmp"

	"golang.zx2c4.com/wireguard/tun"
)

// vxlanTUN is a TUN interface that keeps the packets of different networks apart. wireguard-go merges the packets of a
// UDP flow that are written together, and the firewall then checks the sender's right to the network of only the first.
type vxlanTUN struct{ tun.Device }

// Write passes packets on together only if they have the same VXLAN header.
func (t vxlanTUN) Write(bufs [][]byte, offset int) (total int, err error) {
	for len(bufs) > 0 {
		alike, header := 1, vxlanHeader(bufs[0][offset:])
		for alike < len(bufs) && bytes.Equal(vxlanHeader(bufs[alike][offset:]), header) {
			alike++
		}
		n, writeErr := t.Device.Write(bufs[:alike], offset)
		bufs, total, err = bufs[alike:], total+n, cmp.Or(err, writeErr)
	}
	return total, err
}

// vxlanHeader returns the bytes of a packet that follow the headers of IPv6 and UDP, up to the size of VXLAN's.
func vxlanHeader(packet []byte) []byte {
	const start, end = 40 + 8, 40 + 8 + 8
	return packet[min(start, len(packet)):min(end, len(packet))]
}

package conntrack

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
)

// flowMessage encodes a flow as the kernel reports it: from a client to asked, with replies from by.
func flowMessage(proto byte, asked, by netip.AddrPort) []byte {
	tuple := func(kind uint16, from, to netip.AddrPort) []byte {
		src := uint16(ctaIPv4Src)
		if from.Addr().Is6() {
			src += 2
		}
		port := func(p uint16) []byte { return []byte{byte(p >> 8), byte(p)} }
		return attribute(kind|unix.NLA_F_NESTED, append(
			attribute(ctaTupleIP|unix.NLA_F_NESTED, append(attribute(src, from.Addr().AsSlice()), attribute(src+1, to.Addr().AsSlice())...)),
			attribute(ctaTupleProto|unix.NLA_F_NESTED, append(append(attribute(ctaProtoNum, []byte{proto}),
				attribute(ctaSrcPort, port(from.Port()))...), attribute(ctaDstPort, port(to.Port()))...))...))
	}
	client := netip.AddrPortFrom(asked.Addr(), 1000)
	return message(ctNew, 0, tuple(ctaTupleOrig, client, asked), tuple(ctaTupleReply, by, client))[unix.NLMSG_HDRLEN:]
}

func TestBothFamilies(t *testing.T) {
	for _, c := range [][2]string{{"10.0.0.1:53", "10.0.0.2:5353"}, {"[fd00::1]:53", "[fd00::2]:5353"}} {
		asked, by := netip.MustParseAddrPort(c[0]), netip.MustParseAddrPort(c[1])
		var f Flow
		if !f.parse(flowMessage(unix.IPPROTO_UDP, asked, by)) || f.OriginalDest != asked || f.ReplySource != by || f.Proto != unix.IPPROTO_UDP {
			t.Errorf("%v is read as %+v", c, f)
		}
	}
}

// FuzzFlow: parsing terminates for any netlink message.
func FuzzFlow(f *testing.F) {
	f.Add(flowMessage(unix.IPPROTO_UDP, netip.MustParseAddrPort("10.0.0.1:53"), netip.MustParseAddrPort("10.0.0.2:53")))
	f.Add([]byte{2, 0, 0, 0, 3, 0, 1, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		var fl Flow
		if fl.parse(b) && (!fl.OriginalDest.Addr().IsValid() || !fl.ReplySource.Addr().IsValid()) {
			t.Errorf("a flow without addresses: %+v", fl)
		}
	})
}

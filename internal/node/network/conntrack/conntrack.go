// Package conntrack deletes tracked connections of a network namespace that no longer match the rules.
// A UDP flow has no end, and would follow a removed backend forever.
package conntrack

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"syscall"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// Numbers of the kernel's conntrack netlink, which x/sys lacks; see
// linux/netfilter/nfnetlink_conntrack.h and nf_conntrack_common.h.
const (
	ctNew    = unix.NFNL_SUBSYS_CTNETLINK << 8
	ctGet    = unix.NFNL_SUBSYS_CTNETLINK<<8 | 1
	ctDelete = unix.NFNL_SUBSYS_CTNETLINK<<8 | 2

	ctaTupleOrig  = 1
	ctaTupleReply = 2
	ctaStatus     = 3
	ctaProtoInfo  = 4
	ctaInfoTCP    = 1
	ctaTCPState   = 1
	ctaTimeout    = 7
	ctaTupleIP    = 1
	ctaTupleProto = 2
	ctaIPv4Src    = 1
	ctaIPv6Dst    = 4 // between them IPv4's destination and IPv6's source
	ctaProtoNum   = 1
	ctaSrcPort    = 2
	ctaDstPort    = 3
	ctaTupleZone  = 3

	ctSeenReply    = 1 << 1
	ctAssured      = 1 << 2
	ctFixedTimeout = 1 << 10

	tcpEstablished = 3
	tcpTimeWait    = 7
)

// lingerSeconds is the timeout of an expiring flow, so that replies in flight still arrive.
const lingerSeconds = 1

// Conn is a connection to the connection tracking of one namespace. It is not safe for concurrent use. A busy
// host has hundreds of thousands of flows, so they are processed as a stream and changed in batches, which
// the netlink libraries do not offer.
type Conn struct {
	ns  netns.NsHandle
	fd  int // -1: not open
	seq uint32
	buf []byte
}

// Flow is a tracked connection. It is only valid until the next one is read.
type Flow struct {
	Proto          uint8
	OriginalSource netip.AddrPort // source of the first packet
	OriginalDest   netip.AddrPort // destination of the first packet, before DNAT
	ReplySource    netip.AddrPort // source of the replies: the destination after DNAT
	Zone           uint16         // of the direction of the first packet
	orig           []byte         // the original tuple, as encoded by the kernel
	state          uint32         // the status bits (ctaStatus)
	tcpState       uint8          // 0 for other protocols
}

// Established reports whether the flow is a TCP connection on which both sides have sent, and that neither has closed.
func (f *Flow) Established() bool { return f.tcpState == tcpEstablished && f.state&ctAssured != 0 }

// Action is what ForEach does with a flow.
type Action int

// Keep changes nothing, Delete deletes the flow, and Expire sets a short timeout.
const (
	Keep Action = iota
	Delete
	Expire
)

// On returns a Conn to ns, which must stay open as long as the Conn is used.
func On(ns netns.NsHandle) *Conn { return &Conn{ns: ns, fd: -1} }

func (c *Conn) dial() error {
	if c.fd >= 0 {
		return nil
	}
	if c.buf == nil {
		c.buf = make([]byte, 1<<16)
	}
	err := namespace.Do(c.ns, func() (err error) {
		c.fd, err = unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
		return err
	})
	if err != nil {
		c.fd = -1
		return err
	}
	// If an answer is lost, the caller must not wait for ever.
	if err := unix.SetsockoptTimeval(c.fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 5}); err != nil {
		return err
	}
	return unix.SetsockoptInt(c.fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 16<<20)
}

// Close closes the socket, if it is open. It opens again when needed.
func (c *Conn) Close() {
	if c.fd >= 0 {
		_ = unix.Close(c.fd)
		c.fd = -1
	}
}

// ForEach calls decide for every flow of the namespace and executes the returned action. It skips TCP
// connections that both sides have closed: the client may open a new one from the same port meanwhile, which
// would be deleted instead.
func (c *Conn) ForEach(decide func(*Flow) Action) error {
	err := c.dial()
	if err == nil {
		err = c.forEach(decide)
	}
	if err != nil {
		c.Close() // it may contain unread replies
	}
	return err
}

// Answered calls do for every flow that has had a reply, including closed connections that the kernel still knows.
func (c *Conn) Answered(do func(*Flow)) error {
	err := c.dial()
	if err == nil {
		err = c.dump(func(f *Flow) {
			if f.state&ctSeenReply != 0 {
				do(f)
			}
		})
	}
	if err != nil {
		c.Close() // it may contain unread replies
	}
	return err
}

func (c *Conn) forEach(decide func(*Flow) Action) error {
	var todo [][]byte
	err := c.dump(func(f *Flow) {
		if f.tcpState == tcpTimeWait {
			return
		}
		family := uint8(unix.AF_INET)
		if f.OriginalDest.Addr().Is6() {
			family = unix.AF_INET6
		}
		orig := attribute(ctaTupleOrig|unix.NLA_F_NESTED, f.orig)
		switch action := decide(f); {
		case action == Delete:
			todo = append(todo, message(ctDelete, family, orig))
		// A fixed timeout is not renewed by further packets. A flow that has one is expiring already.
		case action == Expire && f.state&ctFixedTimeout == 0:
			todo = append(todo, message(ctNew, family, orig,
				attribute(ctaTimeout, binary.BigEndian.AppendUint32(nil, lingerSeconds)),
				attribute(ctaStatus, binary.BigEndian.AppendUint32(nil, f.state|ctSeenReply|ctAssured|ctFixedTimeout))))
		}
	})
	if err != nil {
		return err
	}
	// Errors of single changes are ignored: the flow has ended meanwhile.
	const atOnce = 256
	for part := range slices.Chunk(todo, atOnce) {
		if err := c.send(part); err != nil {
			return err
		}
	}
	return nil
}

// dump calls do for every flow of the namespace.
func (c *Conn) dump(do func(*Flow)) error {
	m := message(ctGet, unix.AF_UNSPEC)
	binary.NativeEndian.PutUint16(m[6:], unix.NLM_F_REQUEST|unix.NLM_F_DUMP) // nlmsg_flags
	return c.request(m, m, func(m syscall.NetlinkMessage) {
		var f Flow
		if f.parse(m.Data) {
			do(&f)
		}
	})
}

// send sends messages and waits until the kernel has processed them.
func (c *Conn) send(messages [][]byte) error {
	last := messages[len(messages)-1]
	binary.NativeEndian.PutUint16(last[6:], unix.NLM_F_REQUEST|unix.NLM_F_ACK) // nlmsg_flags
	all := slices.Concat(messages...)
	return c.request(all, all[len(all)-len(last):], nil)
}

// request sends messages and reads the replies to the last one. last is the part of messages that holds it; it gets the
// sequence number. do is called for each reply of a dump, and is nil for changes.
func (c *Conn) request(messages, last []byte, do func(syscall.NetlinkMessage)) error {
	c.seq++
	binary.NativeEndian.PutUint32(last[8:], c.seq)
	if err := unix.Sendto(c.fd, messages, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return err
	}
	return c.receive(do)
}

// receive reads replies until the current request is complete. It returns errors of dumps, but not of changes.
func (c *Conn) receive(do func(syscall.NetlinkMessage)) error {
	for {
		n, _, err := unix.Recvfrom(c.fd, c.buf, 0)
		if err == unix.EINTR {
			continue
		}
		if err != nil {
			return err
		}
		msgs, err := syscall.ParseNetlinkMessage(c.buf[:n])
		if err != nil {
			return err
		}
		for _, m := range msgs {
			switch {
			case m.Header.Seq != c.seq: // an error for an earlier message of the batch, which has no sequence number
			case m.Header.Type == unix.NLMSG_DONE:
				return nil
			case m.Header.Type == unix.NLMSG_ERROR:
				if do != nil && len(m.Data) >= 4 {
					return unix.Errno(-int32(binary.NativeEndian.Uint32(m.Data)))
				}
				return nil
			case do != nil:
				do(m)
			}
		}
	}
}

// message encodes a conntrack message: struct nlmsghdr (length, type, flags), struct nfgenmsg, and the attributes.
func message(kind uint16, family uint8, attrs ...[]byte) []byte {
	m := make([]byte, unix.NLMSG_HDRLEN, 128)
	binary.NativeEndian.PutUint16(m[4:], kind)
	binary.NativeEndian.PutUint16(m[6:], unix.NLM_F_REQUEST)
	m = append(m, family, unix.NFNETLINK_V0, 0, 0)
	for _, a := range attrs {
		m = append(m, a...)
	}
	binary.NativeEndian.PutUint32(m, uint32(len(m)))
	return m
}

func attribute(kind uint16, data []byte) []byte {
	a := binary.NativeEndian.AppendUint16(nil, uint16(unix.SizeofNlAttr+len(data)))
	a = append(binary.NativeEndian.AppendUint16(a, kind), data...)
	for len(a)%unix.NLA_ALIGNTO != 0 {
		a = append(a, 0)
	}
	return a
}

// parse decodes a flow. It returns false if the message is incomplete.
func (f *Flow) parse(b []byte) bool {
	if len(b) < 4 { // the size of struct nfgenmsg, which precedes the attributes
		return false
	}
	eachAttribute(b[4:], func(kind uint16, data []byte) {
		switch kind {
		case ctaTupleOrig:
			f.orig = data
			f.Proto, f.OriginalSource, f.OriginalDest = tuple(data)
			if zone := inside(data, ctaTupleZone); len(zone) == 2 {
				f.Zone = binary.BigEndian.Uint16(zone)
			}
		case ctaTupleReply:
			_, f.ReplySource, _ = tuple(data)
		case ctaStatus:
			if len(data) == 4 {
				f.state = binary.BigEndian.Uint32(data)
			}
		case ctaProtoInfo:
			if state := inside(inside(data, ctaInfoTCP), ctaTCPState); len(state) == 1 {
				f.tcpState = state[0]
			}
		}
	})
	return f.OriginalDest.Addr().IsValid() && f.ReplySource.Addr().IsValid()
}

// tuple decodes one direction of a flow.
func tuple(b []byte) (proto uint8, from, to netip.AddrPort) {
	var ends [2]struct {
		netip.Addr
		port uint16
	}
	eachAttribute(b, func(kind uint16, data []byte) {
		eachAttribute(data, func(inner uint16, data []byte) {
			switch {
			case kind == ctaTupleIP && inner >= ctaIPv4Src && inner <= ctaIPv6Dst:
				ends[(inner-ctaIPv4Src)%2].Addr, _ = netip.AddrFromSlice(data)
			case kind == ctaTupleProto && len(data) == 1 && inner == ctaProtoNum:
				proto = data[0]
			case kind == ctaTupleProto && len(data) == 2 && (inner == ctaSrcPort || inner == ctaDstPort):
				ends[inner-ctaSrcPort].port = binary.BigEndian.Uint16(data)
			}
		})
	})
	return proto, netip.AddrPortFrom(ends[0].Addr, ends[0].port), netip.AddrPortFrom(ends[1].Addr, ends[1].port)
}

// inside returns the content of a netlink attribute in b, or nil if it is missing.
func inside(b []byte, want uint16) (content []byte) {
	eachAttribute(b, func(kind uint16, data []byte) {
		if kind == want {
			content = data
		}
	})
	return content
}

// eachAttribute calls do for the complete netlink attributes in b.
func eachAttribute(b []byte, do func(kind uint16, data []byte)) {
	for len(b) >= unix.SizeofNlAttr {
		size := int(binary.NativeEndian.Uint16(b))
		if size < unix.SizeofNlAttr || size > len(b) {
			return
		}
		do(binary.NativeEndian.Uint16(b[2:])&^(unix.NLA_F_NESTED|unix.NLA_F_NET_BYTEORDER), b[unix.SizeofNlAttr:size])
		size = (size + unix.NLA_ALIGNTO - 1) &^ (unix.NLA_ALIGNTO - 1)
		b = b[min(size, len(b)):]
	}
}

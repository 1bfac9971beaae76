package nft

import (
	"encoding/binary"
	"errors"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// PartByNeighbour creates a table that assigns incoming connections at a device to a conntrack zone by the MAC of
// the neighbour that sent them. Two connections may then have the same source address and port; NAT changes the
// port of one. The table must exist before the first packet and must not be deleted, because the kernel would
// treat existing connections as new ones. If the kernel does not support it, nothing changes.
func (c *Conn) PartByNeighbour(f Family, table, dev string) error {
	b := c.Batch()
	chain := b.BaseChain(b.RecreateTable(f, table), "in", Raw)
	if err := b.Commit(); err != nil {
		return err
	}
	// The zone is the last two bytes of the frame's source MAC address, which begins at offset 6.
	err := c.addZoneRule(chain, Iif(dev), Exprs{&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseLLHeader, Offset: 6 + 4, Len: 2}})
	if errors.Is(err, ErrNoZones) {
		return nil
	}
	return err
}

// ErrNoZones is returned if the kernel does not support conntrack zones for one direction.
var ErrNoZones = errors.New("connection tracking without zones")

// addZoneRule adds a rule that sets the conntrack zone of the original direction to the value that the expressions leave
// in register 1.
func (c *Conn) addZoneRule(chain ChainRef, parts ...Exprs) error {
	rule, err := zoneRule(chain, Rule(parts...))
	if err == nil {
		err = c.transact(rule)
	}
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EINVAL) {
		return ErrNoZones
	}
	return err
}

// Ends contains the source and the destination of a flow's first packet.
type Ends struct{ From, To netip.AddrPort }

// key encodes the ends as the key of an element.
func (e Ends) key() []byte {
	var k []byte
	for _, at := range []netip.AddrPort{e.From, e.To} {
		k = append(binary.BigEndian.AppendUint16(append(k, at.Addr().AsSlice()...), at.Port()), 0, 0)
	}
	return k
}

// Renew makes the kernel treat the next packets of UDP flows as new flows, by assigning the given zones to them.
// Replies to earlier packets still belong to the old flows. Flows from earlier calls keep their zones while known
// returns true for them.
func (c *Conn) Renew(f Family, table string, zones map[Ends]uint16, known func(Ends) bool) error {
	t := TableOf(f, table)
	set := t.set("zones", []Field{Source, SourcePort, Dest, Port})
	set.IsMap, set.DataType = true, nftables.TypeInteger
	set.DataType.Bytes = 2
	if !c.Has(f, table) {
		if err := c.makeZones(f, table, set); err != nil {
			return err
		}
	}
	existing, err := c.elements(set)
	if err != nil {
		return err
	}
	b := c.Batch()
	for _, e := range existing {
		ends := endsOf(f, e.Key)
		if _, replaced := zones[ends]; replaced || !known(ends) {
			b.Del(set, Element{Key: e.Key})
		}
	}
	for ends, zone := range zones {
		b.Add(set, Element{Key: ends.key(), Val: binary.NativeEndian.AppendUint16(nil, zone)})
	}
	return b.Commit()
}

// endsOf decodes a key.
func endsOf(f Family, key []byte) (e Ends) {
	size := int(f.parts()) * 4
	if len(key) != 2*(size+4) {
		return e
	}
	for i, at := range []*netip.AddrPort{&e.From, &e.To} {
		part := key[i*(size+4):]
		a, _ := netip.AddrFromSlice(part[:size])
		*at = netip.AddrPortFrom(a, binary.BigEndian.Uint16(part[size:]))
	}
	return e
}

// makeZones creates the table of Renew: the map set, and rules that assign UDP packets the zone that it has for them.
func (c *Conn) makeZones(f Family, table string, set *Set) error {
	b := c.Batch()
	t := b.RecreateTable(f, table)
	b.Set(set)
	in, out := b.BaseChain(t, "in", Raw), b.BaseChain(t, "out", RawOutput)
	if err := b.Commit(); err != nil {
		return err
	}
	lookup := append(set.loadKey(nil), &expr.Lookup{SourceRegister: 1, DestRegister: 1, IsDestRegSet: true, SetName: set.Name})
	for _, chain := range []ChainRef{in, out} {
		if err := c.addZoneRule(chain, Transport(unix.IPPROTO_UDP), lookup); err != nil {
			b := c.Batch()
			b.DeleteTable(f, table)
			return errors.Join(err, b.Commit())
		}
	}
	return nil
}

// zoneRule encodes a rule that sets the zone of the original direction, which the library does not support.
func zoneRule(c ChainRef, exprs Exprs) (netlink.Message, error) {
	family := byte(c.Table.Family)
	attrs := netlink.NewAttributeEncoder()
	attrs.String(unix.NFTA_RULE_TABLE, c.Table.Name)
	attrs.String(unix.NFTA_RULE_CHAIN, c.Name)
	attrs.Nested(unix.NFTA_RULE_EXPRESSIONS, func(list *netlink.AttributeEncoder) error {
		for _, w := range exprs {
			list.Do(unix.NLA_F_NESTED|unix.NFTA_LIST_ELEM, func() ([]byte, error) { return expr.Marshal(family, w) })
		}
		list.Nested(unix.NFTA_LIST_ELEM, func(ct *netlink.AttributeEncoder) error {
			ct.String(unix.NFTA_EXPR_NAME, "ct")
			ct.Nested(unix.NFTA_EXPR_DATA, func(data *netlink.AttributeEncoder) error {
				data.Bytes(unix.NFTA_CT_KEY, binaryutil.BigEndian.PutUint32(unix.NFT_CT_ZONE))
				data.Bytes(unix.NFTA_CT_SREG, binaryutil.BigEndian.PutUint32(1))
				data.Uint8(unix.NFTA_CT_DIRECTION, 0) // of the first packet
				return nil
			})
			return nil
		})
		return nil
	})
	data, err := attrs.Encode()
	return message(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWRULE, netlink.Acknowledge|netlink.Create|netlink.Append, family, 0, data), err
}

// message encodes a netfilter message, whose data start with another header.
func message(kind uint16, flags netlink.HeaderFlags, family byte, subsystem uint16, data []byte) netlink.Message {
	head := append([]byte{family, unix.NFNETLINK_V0}, binaryutil.BigEndian.PutUint16(subsystem)...)
	return netlink.Message{Header: netlink.Header{Type: netlink.HeaderType(kind), Flags: netlink.Request | flags}, Data: append(head, data...)}
}

// transact sends one change in a transaction. It uses the library's socket, but not the library.
func (c *Conn) transact(m netlink.Message) error {
	if _, err := c.dial(); err != nil {
		return err
	}
	_, err := c.raw.SendMessages([]netlink.Message{
		message(unix.NFNL_MSG_BATCH_BEGIN, 0, unix.AF_UNSPEC, unix.NFNL_SUBSYS_NFTABLES, nil), m,
		message(unix.NFNL_MSG_BATCH_END, 0, unix.AF_UNSPEC, unix.NFNL_SUBSYS_NFTABLES, nil),
	})
	if err == nil {
		_, err = c.raw.Receive()
	}
	if err != nil {
		c.Close()
	}
	return err
}

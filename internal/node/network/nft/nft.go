// Package nft writes nftables rules for package network and its parts. It has the expressions that rules
// consist of, and transactions that apply them in one network namespace. It contains no rules itself.
// Rules in tables of other programs are written by hostfw.
package nft

import (
	"bytes"
	"errors"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
)

// Family is the address family of a table: it selects the packets that the table sees.
type Family nftables.TableFamily

// The families of tables. Tables of the family Netdev see the packets of one device, and those of the
// family Bridge the frames that pass a bridge.
const (
	IP4    = Family(nftables.TableFamilyIPv4)
	IP6    = Family(nftables.TableFamilyIPv6)
	Netdev = Family(nftables.TableFamilyNetdev)
	Bridge = Family(nftables.TableFamilyBridge)
)

// FamilyOf returns the family of an address.
func FamilyOf(a netip.Addr) Family {
	if a.Is4() {
		return IP4
	}
	return IP6
}

// parts returns how many registers of 32 bits an address fills.
func (f Family) parts() uint32 {
	if f == IP6 {
		return 4
	}
	return 1
}

// Conn is a connection to the nftables of one namespace. It is not safe for concurrent use. Its socket
// stays open, because closing it takes some 10 ms: the kernel waits until it can free what was deleted.
// After an error the socket is closed, since it may contain unread answers, and opened again when needed.
type Conn struct {
	ns   netns.NsHandle
	sock *nftables.Conn // nil: not open
	raw  *netlink.Conn  // the netlink socket of sock
}

// On returns a Conn to ns, which must stay open as long as the Conn is used.
func On(ns netns.NsHandle) *Conn { return &Conn{ns: ns} }

// bufferSize is the limit of the socket's buffers. It fits the largest transaction and the answers to it.
const bufferSize = 256 << 20

// dial returns the socket, and opens it if it is not open.
func (c *Conn) dial() (*nftables.Conn, error) {
	if c.sock != nil {
		return c.sock, nil
	}
	buffers := func(s *netlink.Conn) error {
		c.raw = s
		return errors.Join(s.SetWriteBuffer(bufferSize), s.SetReadBuffer(bufferSize))
	}
	s, err := nftables.New(nftables.WithNetNSFd(int(c.ns)), nftables.AsLasting(), nftables.WithSockOptions(buffers))
	if err == nil {
		c.sock = s
	}
	return s, err
}

// Close closes the socket, if it is open.
func (c *Conn) Close() {
	if c.sock != nil {
		_ = c.sock.CloseLasting() // it was opened with AsLasting, to be reused between requests
		c.sock = nil
	}
}

// Has reports whether there is a table of that name.
func (c *Conn) Has(f Family, table string) bool {
	all, err := read(c, func(s *nftables.Conn) ([]*nftables.Table, error) {
		return s.ListTablesOfFamily(nftables.TableFamily(f))
	})
	return err == nil && slices.ContainsFunc(all, func(t *nftables.Table) bool { return t.Name == table })
}

// Rules returns the number of rules in a chain, or -1 if it cannot be read.
func (c *Conn) Rules(f Family, table, chain string) int {
	t := &nftables.Table{Family: nftables.TableFamily(f), Name: table}
	rules, err := read(c, func(s *nftables.Conn) ([]*nftables.Rule, error) {
		return s.GetRules(t, &nftables.Chain{Table: t, Name: chain})
	})
	if err != nil {
		return -1
	}
	return len(rules)
}

// Packets returns the sum of the counters in a chain, or 0 if it cannot be read.
func (c *Conn) Packets(f Family, table, chain string) (n uint64) {
	t := &nftables.Table{Family: nftables.TableFamily(f), Name: table}
	rules, _ := read(c, func(s *nftables.Conn) ([]*nftables.Rule, error) {
		return s.GetRules(t, &nftables.Chain{Table: t, Name: chain})
	})
	for _, r := range rules {
		for _, e := range r.Exprs {
			if counter, is := e.(*expr.Counter); is {
				n += counter.Packets
			}
		}
	}
	return n
}

func (c *Conn) chains(f Family) ([]*nftables.Chain, error) {
	return read(c, func(s *nftables.Conn) ([]*nftables.Chain, error) {
		return s.ListChainsOfTableFamily(nftables.TableFamily(f))
	})
}

func (c *Conn) elements(set *Set) ([]Element, error) {
	return read(c, func(s *nftables.Conn) ([]Element, error) { return s.GetSetElements(set.Set) })
}

// Empty reports whether there is a table without a rule in any chain.
func (c *Conn) Empty(f Family, table string) (bool, error) {
	chains, err := c.chains(f)
	if err != nil {
		return false, err
	}
	for _, ch := range chains {
		if ch.Table.Name == table && c.Rules(f, table, ch.Name) != 0 {
			return false, nil
		}
	}
	return c.Has(f, table), nil
}

// Tables returns the names of a family's tables that have the prefix.
func (c *Conn) Tables(f Family, prefix string) (names []string, err error) {
	all, err := read(c, func(s *nftables.Conn) ([]*nftables.Table, error) {
		return s.ListTablesOfFamily(nftables.TableFamily(f))
	})
	for _, t := range all {
		if strings.HasPrefix(t.Name, prefix) {
			names = append(names, t.Name)
		}
	}
	return names, err
}

// Keys returns the keys of a set's elements.
func (c *Conn) Keys(set *Set) (keys [][]byte, err error) {
	elements, err := c.elements(set)
	for _, e := range elements {
		keys = append(keys, e.Key)
	}
	return keys, err
}

// Addrs returns the addresses in a set of them.
func (c *Conn) Addrs(set *Set) ([]netip.Addr, error) {
	elements, err := c.elements(set)
	if err != nil {
		return nil, err
	}
	var out []netip.Addr
	for _, e := range elements {
		if a, ok := netip.AddrFromSlice(e.Key); ok {
			out = append(out, a)
		}
	}
	return out, nil
}

// Interfaces returns the names in a set of interfaces, if its table has that set.
func (c *Conn) Interfaces(set *Set) (out []string, err error) {
	s, err := c.dial()
	if err != nil {
		return nil, err
	}
	all, err := s.GetSets(set.Table)
	var elements []Element
	if err == nil && slices.ContainsFunc(all, func(s *nftables.Set) bool { return s.Name == set.Name }) {
		elements, err = s.GetSetElements(set.Set)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	for _, e := range elements {
		out = append(out, string(bytes.TrimRight(e.Key, "\x00")))
	}
	return out, nil
}

// ownerMark is the prefix of an empty chain whose name contains the owner of the table.
const ownerMark = "owner-"

// Owners returns the owners of a family's tables by table name. Tables without an owner are left out.
func (c *Conn) Owners(f Family) (map[string]string, error) {
	chains, err := c.chains(f)
	if err != nil {
		return nil, err
	}
	owners := map[string]string{}
	for _, ch := range chains {
		if owner, ok := strings.CutPrefix(ch.Name, ownerMark); ok {
			owners[ch.Table.Name] = owner
		}
	}
	return owners, nil
}

// Batch is an atomic transaction. It must be committed before the next one on its Conn begins.
type Batch struct {
	conn *Conn
	to   *nftables.Conn // collects the messages
	sets uint32         // the last set ID that was assigned
	err  error
}

// Batch begins a transaction.
func (c *Conn) Batch() *Batch {
	to, err := c.dial()
	if err != nil {
		to = &nftables.Conn{} // collects messages that are never sent
	}
	return &Batch{conn: c, to: to, err: err}
}

// Commit sends the transaction to the kernel.
func (b *Batch) Commit() error {
	if b.err == nil {
		b.err = b.to.Flush()
	}
	if b.err != nil {
		b.conn.Close()
	}
	return b.err
}

// recordErr keeps the first error of the batch for Commit.
func (b *Batch) recordErr(err error) {
	if b.err == nil {
		b.err = err
	}
}

// Table is a table that skep owns.
type Table struct{ *nftables.Table }

func (t *Table) family() Family { return Family(t.Family) }

// Matches reports whether an address is of the table's family.
func (t *Table) Matches(a netip.Addr) bool { return FamilyOf(a) == t.family() }

// TableOf returns a reference to an existing table.
func TableOf(f Family, name string) *Table {
	return &Table{&nftables.Table{Family: nftables.TableFamily(f), Name: name}}
}

// EnsureTable creates a table if it does not exist.
func (b *Batch) EnsureTable(f Family, name string) *Table {
	t := TableOf(f, name)
	b.to.AddTable(t.Table)
	return t
}

// RecreateTable creates an empty table. An existing one is deleted first.
func (b *Batch) RecreateTable(f Family, name string) *Table {
	b.DeleteTable(f, name)
	return b.EnsureTable(f, name)
}

// DeleteTable deletes a table, if it exists.
func (b *Batch) DeleteTable(f Family, name string) { b.to.DelTable(b.EnsureTable(f, name).Table) }

// SetOwner records the owner of a table in the name of an empty chain.
func (b *Batch) SetOwner(t *Table, owner string) ChainRef { return b.Chain(t, ownerMark+owner) }

// Hook is the place of a base chain: its type, netfilter hook and priority.
type Hook struct {
	kind nftables.ChainType
	at   *nftables.ChainHook
	prio nftables.ChainPriority
	dev  string
}

// The hooks of skep's base chains.
var (
	Raw = Hook{kind: nftables.ChainTypeFilter, at: nftables.ChainHookPrerouting, prio: *nftables.ChainPriorityRaw}
	// RawOutput is Raw for packets that the namespace itself sends.
	RawOutput = Hook{kind: nftables.ChainTypeFilter, at: nftables.ChainHookOutput, prio: *nftables.ChainPriorityRaw}
	// BridgePrerouting comes before the forwarding decision of a bridge.
	BridgePrerouting = Hook{kind: nftables.ChainTypeFilter, at: nftables.ChainHookPrerouting, prio: *nftables.ChainPriorityRaw}

	Prerouting = Hook{kind: nftables.ChainTypeFilter, at: nftables.ChainHookPrerouting, prio: *nftables.ChainPriorityMangle}
	// PreroutingNAT and OutputNAT are for DNAT: of incoming connections, and of the namespace's own.
	PreroutingNAT = Hook{kind: nftables.ChainTypeNAT, at: nftables.ChainHookPrerouting, prio: *nftables.ChainPriorityNATDest}
	OutputNAT     = Hook{kind: nftables.ChainTypeNAT, at: nftables.ChainHookOutput, prio: *nftables.ChainPriorityNATDest}
	Input         = Hook{kind: nftables.ChainTypeFilter, at: nftables.ChainHookInput, prio: *nftables.ChainPriorityFilter}
	// EarlyForward comes before Forward.
	EarlyForward = Hook{kind: nftables.ChainTypeFilter, at: nftables.ChainHookForward, prio: *nftables.ChainPriorityFilter - 10}
	Forward      = Hook{kind: nftables.ChainTypeFilter, at: nftables.ChainHookForward, prio: *nftables.ChainPriorityFilter}
	// OutputRoute repeats the routing decision if a rule changes the packet's mark.
	OutputRoute    = Hook{kind: nftables.ChainTypeRoute, at: nftables.ChainHookOutput, prio: *nftables.ChainPriorityMangle}
	Output         = Hook{kind: nftables.ChainTypeFilter, at: nftables.ChainHookOutput, prio: *nftables.ChainPriorityFilter}
	PostroutingNAT = Hook{kind: nftables.ChainTypeNAT, at: nftables.ChainHookPostrouting, prio: *nftables.ChainPriorityNATSource}
)

// HasEgress reports whether nftables can change frames at an egress hook, by trying it in the given table, which it
// then deletes. The hook exists since Linux 5.16, and recent kernels refuse the change in other user namespaces.
// Package egress replaces such chains there.
func (c *Conn) HasEgress(table string) bool {
	b := c.Batch()
	b.Rule(b.BaseChain(b.RecreateTable(Netdev, table), "try", Egress("lo")), ToNeighbour())
	b.DeleteTable(Netdev, table)
	return b.Commit() == nil
}

// LacksBridgeFamily reports whether the kernel cannot filter bridged frames, by trying it in the given table, which
// it then deletes. Other errors do not count.
func (c *Conn) LacksBridgeFamily(table string) bool {
	b := c.Batch()
	b.BaseChain(b.EnsureTable(Bridge, table), "try", BridgePrerouting)
	b.DeleteTable(Bridge, table)
	err := b.Commit()
	return errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.ENOENT)
}

// Egress returns the hook for packets that leave by a device, in a table of the family Netdev. Old kernels
// do not have it; see HasEgress.
func Egress(dev string) Hook {
	return Hook{kind: nftables.ChainTypeFilter, at: nftables.ChainHookRef(unix.NF_NETDEV_EGRESS), dev: dev}
}

// Ingress returns the hook for packets that arrive at a device, in a table of the family Netdev.
func Ingress(dev string) Hook {
	return Hook{kind: nftables.ChainTypeFilter, at: nftables.ChainHookIngress, dev: dev}
}

// ChainRef refers to a chain.
type ChainRef = *nftables.Chain

// BaseChain creates a chain that all packets pass at a hook.
func (b *Batch) BaseChain(t *Table, name string, h Hook) ChainRef {
	return b.to.AddChain(&nftables.Chain{Name: name, Table: t.Table, Type: h.kind, Hooknum: h.at, Priority: &h.prio, Device: h.dev})
}

// Chain creates a chain that rules of other chains jump to.
func (b *Batch) Chain(t *Table, name string) ChainRef {
	return b.to.AddChain(&nftables.Chain{Name: name, Table: t.Table})
}

// EmptyChain creates a chain without rules. An existing chain is flushed.
func (b *Batch) EmptyChain(t *Table, name string) ChainRef {
	c := b.Chain(t, name)
	b.to.FlushChain(c)
	return c
}

// DeleteChain deletes a chain that no rule jumps to.
func (b *Batch) DeleteChain(t *Table, name string) { b.to.DelChain(b.EmptyChain(t, name)) }

// Rule adds a rule to a chain.
func (b *Batch) Rule(c ChainRef, parts ...Exprs) {
	b.to.AddRule(&nftables.Rule{Table: c.Table, Chain: c, Exprs: Rule(parts...)})
}

// Set creates a set.
func (b *Batch) Set(s *Set, elements ...Element) *Set {
	b.add(s.Set, elements)
	return s
}

// add creates a set, which may be anonymous, with its elements.
func (b *Batch) add(s *nftables.Set, elements []Element) {
	// The library numbers sets by a global that is not safe between goroutines.
	b.sets++
	s.ID = b.sets
	if s.Anonymous {
		s.Name, s.Size = "__map%d", uint32(len(elements))
	}
	b.recordErr(b.to.AddSet(s, nil))
	// The library refuses to add elements to an anonymous set, although the kernel allows it until a rule uses the set.
	// So pass the library a copy that is not marked as anonymous.
	named := *s
	named.Anonymous = false
	for part := range messages(elements) {
		b.recordErr(b.to.SetAddElements(&named, part))
	}
}

// DeleteSet deletes a set that no rule uses.
func (b *Batch) DeleteSet(s *Set) { b.to.DelSet(s.Set) }

// Add adds elements to a set.
func (b *Batch) Add(s *Set, e ...Element) {
	for part := range messages(e) {
		b.recordErr(b.to.SetAddElements(s.Set, part))
	}
}

// Del removes elements that are in a set.
func (b *Batch) Del(s *Set, e ...Element) {
	for part := range messages(e) {
		b.recordErr(b.to.SetDeleteElements(s.Set, part))
	}
}

// Unreachable is the ICMP code with which a packet is rejected.
type Unreachable int

// The ICMP codes.
const (
	HostUnreachable Unreachable = iota
	PortUnreachable
)

func (u Unreachable) code(f Family) uint8 {
	if f == IP6 {
		return [...]uint8{3, 4}[u] // RFC 4443: address, port
	}
	return [...]uint8{1, 3}[u] // RFC 792: host, port
}

// Reject rejects matching packets: TCP with a reset, others with ICMP.
func (b *Batch) Reject(c ChainRef, match Exprs, reason Unreachable) {
	b.Rule(c, match, Transport(unix.IPPROTO_TCP), Exprs{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}})
	b.Rule(c, match, Exprs{&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: reason.code(Family(c.Table.Family))}})
}

// Balance adds DNAT of new connections to one of the addresses and, if port is not zero, to that port. The
// address is random, or depends on the source if bySource is set. Without addresses, connections are
// rejected.
func (b *Batch) Balance(c ChainRef, to []netip.Addr, port uint16, bySource bool) {
	if len(to) == 0 {
		b.Reject(c, nil, PortUnreachable)
		return
	}
	f := Family(c.Table.Family)
	nat := &expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(f), RegAddrMin: 1}
	var pick Exprs
	if len(to) == 1 {
		pick = Exprs{&expr.Immediate{Register: 1, Data: to[0].AsSlice()}}
	} else {
		m := &nftables.Set{
			Table: c.Table, Anonymous: true, Constant: true, IsMap: true,
			KeyType: nftables.TypeInteger, DataType: f.addrType(), KeyByteOrder: binaryutil.NativeEndian,
		}
		elements := make([]Element, len(to))
		for i, a := range to {
			elements[i] = Element{Key: binaryutil.NativeEndian.PutUint32(uint32(i)), Val: a.AsSlice()}
		}
		b.add(m, elements)
		// A packet that is evaluated while the rules change may find the map empty. The deferred call adds a second rule
		// after this one, which sends such a packet to the first address.
		defer b.Balance(c, to[:1], port, false)
		pick = Exprs{&expr.Numgen{Register: 1, Modulus: uint32(len(to)), Type: unix.NFT_NG_RANDOM}}
		if bySource { // a constant seed, so that all nodes choose the same address
			pick = Exprs{Source.read(f, 0), &expr.Hash{SourceRegister: 1, DestRegister: 1, Length: 4 * f.parts(),
				Modulus: uint32(len(to)), Seed: 1, Type: expr.HashTypeJenkins}}
		}
		pick = append(pick, &expr.Lookup{SourceRegister: 1, DestRegister: 1, IsDestRegSet: true, SetID: m.ID, SetName: m.Name})
	}
	if port != 0 {
		pick = append(pick, &expr.Immediate{Register: register(f.parts()), Data: binaryutil.BigEndian.PutUint16(port)})
		nat.RegProtoMin, nat.Specified = register(f.parts()), true
	}
	b.Rule(c, pick, Exprs{nat})
}

// OnlyFrom accepts packets at this hook if their source is in none of the networks, so that only the others
// reach the next rules of the chain. In a NAT chain, the accepted packets thus skip the DNAT. The networks must be
// sorted and must not overlap.
func (b *Batch) OnlyFrom(c ChainRef, sources []netip.Prefix) {
	b.Rule(c, b.NotFrom(c, sources), Accept())
}

// NotFrom matches packets whose source is in none of the networks, which must be sorted and must not overlap.
// The result refers to an anonymous set, so only one rule of the chain may use it. If no network is of the chain's
// family, the result is nil, which matches every packet.
func (b *Batch) NotFrom(c ChainRef, sources []netip.Prefix) Exprs {
	f := Family(c.Table.Family)
	var elements []Element
	for _, p := range sources {
		if FamilyOf(p.Addr()) != f {
			continue
		}
		first := p.Masked().Addr().AsSlice()
		if n := len(elements); n > 0 && bytes.Equal(elements[n-1].Key, first) { // it continues the previous interval
			elements = elements[:n-1]
		} else {
			elements = append(elements, Element{Key: first})
		}
		if end := cluster.Last(p).Next(); end.IsValid() { // else the interval is open
			elements = append(elements, Element{Key: end.AsSlice(), IntervalEnd: true})
		}
	}
	if len(elements) == 0 {
		return nil
	}
	s := &nftables.Set{Table: c.Table, Anonymous: true, Constant: true, Interval: true, KeyType: f.addrType()}
	b.add(s, elements)
	return Exprs{Source.read(f, 0), &expr.Lookup{SourceRegister: 1, SetID: s.ID, SetName: s.Name, Invert: true}}
}

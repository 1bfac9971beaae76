package hostfw

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/google/nftables/xt"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/nft"
)

// packet is the first packet of a connection, as far as it is known. Rules that match other properties, such
// as an address or a port, concern only some packets and are skipped.
type packet struct {
	f        nft.Family
	iif, oif string
	dnat     bool // it is for a published port
}

// Bits of the conntrack state, as nftables and as the conntrack module of iptables have them.
const (
	ctNew            = 8
	ctDNAT           = 1 << 5
	xtNew            = 1 << 3
	xtDNAT           = 1 << 7
	maxDepth         = 16             // of nested jumps; a packet that gets deeper counts as accepted
	maxRules         = 100_000        // of a table; later ones are ignored
	outsideInterface = "skep-outside" // a made-up name that stands for the host's external interfaces
)

// drops follows two packets through all base chains of other programs at the forward hook: one that leaves a
// container, and one for a published port. It returns the rules that drop one of them.
func drops(c *nftables.Conn, link string, f nft.Family, ours func(string) bool) ([]string, error) {
	chains, err := c.ListChains()
	if err != nil {
		return nil, err
	}
	var out []string
	for _, ch := range chains {
		// Skip chains that are not at the forward hook, skep's own, and those that do not see this family.
		if ch.Hooknum == nil || *ch.Hooknum != *nftables.ChainHookForward || ours(ch.Table.Name) ||
			ch.Table.Family != nftables.TableFamily(f) && ch.Table.Family != nftables.TableFamilyINet {
			continue
		}
		for _, p := range []packet{{f: f, iif: link, oif: outsideInterface}, {f: f, iif: outsideInterface, oif: link, dnat: true}} {
			j := judge{c: c, packet: p, rules: map[string][]*nftables.Rule{}}
			if rule := j.base(ch); rule != "" {
				out = append(out, rule)
				break
			}
		}
	}
	return out, nil
}

// judge follows one packet through the chains of a table.
type judge struct {
	c *nftables.Conn
	packet
	rules map[string][]*nftables.Rule // cache, by chain
	read  int                         // number of rules read so far; see maxRules
}

// verdict is the result of a chain.
type verdict int

const (
	undecided verdict = iota // no rule has decided
	accepted
	dropped
	ended // by a return or a goto: the calling chain continues
)

// base returns the rule or policy of a base chain that drops the packet, or "".
func (j *judge) base(ch *nftables.Chain) string {
	v, at := j.chain(ch.Table, ch.Name, 0)
	switch {
	case v == dropped:
		if text, ok := userdata.GetString(at.UserData, userdata.TypeComment); ok {
			return fmt.Sprintf("rule %q of chain %s in table %s", text, at.Chain.Name, tableName(ch.Table))
		}
		return fmt.Sprintf("rule with handle %d of chain %s in table %s", at.Handle, at.Chain.Name, tableName(ch.Table))
	case v != accepted && ch.Policy != nil && *ch.Policy == nftables.ChainPolicyDrop:
		return fmt.Sprintf("policy drop of chain %s in table %s", ch.Name, tableName(ch.Table))
	}
	return ""
}

func tableName(t *nftables.Table) string {
	switch t.Family {
	case nftables.TableFamilyINet:
		return "inet " + t.Name
	case nftables.TableFamilyIPv6:
		return "ip6 " + t.Name
	}
	return "ip " + t.Name
}

// chain evaluates a chain for the packet. It returns the verdict and, if that is accepted or dropped, the deciding
// rule.
func (j *judge) chain(t *nftables.Table, name string, depth int) (verdict, *nftables.Rule) {
	rules, ok := j.rules[name]
	if !ok && j.read < maxRules {
		rules, _ = j.c.GetRules(t, &nftables.Chain{Table: t, Name: name})
		j.rules[name] = rules
		j.read += len(rules)
	}
	for _, r := range rules {
		next := j.rule(t, r)
		if next == nil {
			continue
		}
		switch next.Kind {
		case expr.VerdictAccept, expr.VerdictQueue, expr.VerdictStolen:
			return accepted, r
		case expr.VerdictDrop:
			return dropped, r
		case expr.VerdictReturn:
			return ended, nil
		case expr.VerdictJump, expr.VerdictGoto:
			if depth == maxDepth {
				return accepted, r
			}
			v, at := j.chain(t, next.Chain, depth+1)
			if v == accepted || v == dropped {
				return v, at
			}
			if next.Kind == expr.VerdictGoto {
				return ended, nil
			}
		}
	}
	return undecided, nil
}

// rule returns the verdict of a rule that certainly matches the packet, or nil.
func (j *judge) rule(t *nftables.Table, r *nftables.Rule) *expr.Verdict {
	regs := map[uint32][]byte{} // the known values of registers
	for _, e := range r.Exprs {
		switch e := e.(type) {
		case *expr.Meta:
			if !e.SourceRegister {
				regs[e.Register] = j.meta(e.Key)
			}
		case *expr.Ct:
			if !e.SourceRegister {
				regs[e.Register] = j.ct(e.Key)
			}
		case *expr.Bitwise:
			regs[e.DestRegister] = masked(regs[e.SourceRegister], e)
		case *expr.Cmp:
			if !compares(regs[e.Register], e) {
				return nil
			}
		case *expr.Match:
			if !j.match(e) {
				return nil
			}
		case *expr.Lookup:
			found, v := j.lookup(t, e, regs[e.SourceRegister])
			if !found || v != nil {
				return v
			}
		case *expr.Verdict:
			return e
		case *expr.Reject:
			return &expr.Verdict{Kind: expr.VerdictDrop}
		case *expr.Target:
			if e.Name == "REJECT" {
				return &expr.Verdict{Kind: expr.VerdictDrop}
			}
		case *expr.Counter, *expr.Log, *expr.Objref, *expr.Immediate: // these match every packet
		default: // it matches an unknown property
			return nil
		}
	}
	return nil
}

// meta returns the packet's value for a meta key, or nil if it is not known.
func (j *judge) meta(key expr.MetaKey) []byte {
	switch key {
	case expr.MetaKeyIIFNAME:
		return nft.IfKey(j.iif)
	case expr.MetaKeyOIFNAME:
		return nft.IfKey(j.oif)
	case expr.MetaKeyNFPROTO:
		return []byte{byte(j.f)}
	case expr.MetaKeyPROTOCOL:
		if j.f == nft.IP6 {
			return binaryutil.BigEndian.PutUint16(unix.ETH_P_IPV6)
		}
		return binaryutil.BigEndian.PutUint16(unix.ETH_P_IP)
	}
	return nil
}

// ct returns the packet's value for a conntrack key, or nil if it is not known.
func (j *judge) ct(key expr.CtKey) []byte {
	switch key {
	case expr.CtKeySTATE:
		return binaryutil.NativeEndian.PutUint32(ctNew)
	case expr.CtKeySTATUS:
		if j.dnat {
			return binaryutil.NativeEndian.PutUint32(ctDNAT)
		}
		return make([]byte, 4)
	}
	return nil
}

// masked applies a bitwise expression to a register's value. It returns nil if the value is not known.
func masked(in []byte, e *expr.Bitwise) []byte {
	if len(in) < len(e.Mask) || len(e.Mask) != len(e.Xor) {
		return nil
	}
	out := make([]byte, len(e.Mask))
	for i := range out {
		out[i] = in[i]&e.Mask[i] ^ e.Xor[i]
	}
	return out
}

// compares reports whether a comparison certainly holds for a register's value, which is nil if it is not known.
func compares(known []byte, e *expr.Cmp) bool {
	if len(known) < len(e.Data) || known == nil {
		return false
	}
	c := bytes.Compare(known[:len(e.Data)], e.Data)
	switch e.Op {
	case expr.CmpOpEq:
		return c == 0
	case expr.CmpOpNeq:
		return c != 0
	}
	return false
}

// match reports whether a match module of iptables certainly matches the packet. Only comments and the
// conntrack state are known.
func (j *judge) match(e *expr.Match) bool {
	var base xt.ConntrackMtinfoBase
	var state uint16
	switch info := e.Info.(type) {
	case *xt.Comment:
		return true
	case *xt.ConntrackMtinfo1:
		base, state = info.ConntrackMtinfoBase, uint16(info.StateMask)
	case *xt.ConntrackMtinfo2:
		base, state = info.ConntrackMtinfoBase, info.StateMask
	case *xt.ConntrackMtinfo3:
		base, state = info.ConntrackMtinfoBase, info.StateMask
	default:
		return false
	}
	if base.MatchFlags&^uint16(xt.ConntrackState|xt.ConntrackStateAlias) != 0 {
		return false // it also matches something other than the state
	}
	packetState := uint16(xtNew)
	if j.dnat {
		packetState |= xtDNAT
	}
	return (state&packetState != 0) != (base.InvertFlags&uint16(xt.ConntrackState) != 0)
}

// lookup reports whether a known value is in a set, and returns its verdict if the set is a verdict map.
func (j *judge) lookup(t *nftables.Table, e *expr.Lookup, known []byte) (bool, *expr.Verdict) {
	if known == nil || e.IsDestRegSet && e.DestRegister != 0 {
		return false, nil // the value is unknown, or the set is a map to data: register 0 is the verdict
	}
	elems, err := j.c.GetSetElements(&nftables.Set{Table: t, Name: e.SetName})
	if err != nil {
		return false, nil
	}
	for _, el := range elems {
		if el.IntervalEnd || len(el.KeyEnd) > 0 || len(el.Key) > len(known) {
			return false, nil // intervals and concatenations are not supported
		}
		if bytes.Equal(el.Key, known[:len(el.Key)]) {
			if e.IsDestRegSet {
				return true, verdictOf(el.Val)
			}
			return !e.Invert, nil
		}
	}
	return e.Invert, nil
}

// verdictOf decodes the verdict of a map's element.
func verdictOf(val []byte) *expr.Verdict {
	ad, err := netlink.NewAttributeDecoder(val)
	if err != nil {
		return nil
	}
	ad.ByteOrder = binary.BigEndian
	var v expr.Verdict
	for ad.Next() {
		switch ad.Type() {
		case unix.NFTA_VERDICT_CODE:
			v.Kind = expr.VerdictKind(int32(ad.Uint32()))
		case unix.NFTA_VERDICT_CHAIN:
			v.Chain = ad.String()
		}
	}
	return &v
}

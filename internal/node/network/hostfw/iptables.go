package hostfw

import (
	"fmt"
	"log/slog"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/nft"
)

// comment marks skep's rules.
const comment = "skep"

// userChain is the chain for operators' rules, which apply before those of an engine.
const userChain = "DOCKER-USER"

// iptables is the table filter of iptables-nft, which ufw and Docker use too. Rules there must be in the form
// that the iptables command can read: interfaces by name, and a verdict.
type iptables struct {
	c     *nftables.Conn
	rules *nft.Conn // of the same namespace
	f     nft.Family
	chain string
	input bool // the chain accepts ports in INPUT, not links in FORWARD
	log   *slog.Logger
}

// table returns the table of iptables or ip6tables.
func (t *iptables) table() *nftables.Table {
	return &nftables.Table{Family: nftables.TableFamily(t.f), Name: "filter"}
}

// command returns the command for a family.
func command(f nft.Family) string {
	if f == nft.IP6 {
		return "ip6tables"
	}
	return "iptables"
}

// baseChain returns the chain of iptables that leads to skep's.
func baseChain(input bool) string {
	if input {
		return "INPUT"
	}
	return "FORWARD"
}

// accept maintains a chain that accepts the packets of the links or ports, and a jump to it at the beginning of
// the base chain, if that chain has other rules or drops by default.
func (t *iptables) accept(links []string) error {
	var current state
	err := t.rules.Steady(func() (err error) { current, err = t.read(); return err })
	if err != nil {
		return fmt.Errorf("%s: %w", command(t.f), err)
	}
	if current.base == nil {
		return nil // iptables is not used
	}
	want := t.accepts(links, current.hasUserChain)
	switch {
	// skep's chain is not needed if the base chain accepts everything anyway, or if there is nothing to accept.
	case current.idle() && !current.hasChain, len(links) == 0 && !current.hasChain:
		return nil
	case current.idle(), len(links) == 0:
		return t.remove(current.jumps)
	case current.hasChain && len(current.jumps) > 0 && same(current.ours, want): // a saved and restored table may have the jump twice
		return nil
	}
	ours := t.ours()
	t.c.AddChain(ours)
	t.c.FlushChain(ours)
	for _, exprs := range want {
		t.c.AddRule(marked(ours, exprs))
	}
	if len(current.jumps) == 0 {
		t.c.InsertRule(marked(current.base, counted(nft.Jump(t.chain))))
	}
	if err := t.c.Flush(); err != nil {
		return fmt.Errorf("%s: %w", command(t.f), err)
	}
	t.log.Info("accepting container traffic in the "+baseChain(t.input)+" chain", "command", command(t.f), "chain", t.chain, "links", links)
	return nil
}

// state is the content of the table.
type state struct {
	base         *nftables.Chain  // nil if the table is not used
	jumps        []*nftables.Rule // rules in base that jump to skep's chain
	others       int              // rules in base that are not ours
	hasChain     bool             // skep's chain exists
	ours         []*nftables.Rule // rules in skep's chain
	hasUserChain bool             // there is a chain for operators' rules
}

// idle reports whether the base chain accepts everything without skep's rules.
func (s *state) idle() bool {
	return s.others == 0 && (s.base.Policy == nil || *s.base.Policy == nftables.ChainPolicyAccept)
}

func (t *iptables) ours() *nftables.Chain { return &nftables.Chain{Table: t.table(), Name: t.chain} }

func (t *iptables) read() (s state, err error) {
	base, err := t.c.ListChain(t.table(), baseChain(t.input))
	if err != nil || base.Hooknum == nil {
		return s, nil // there is no such base chain, so iptables is not used
	}
	s.base, base.Table = base, t.table()
	rules, err := t.c.GetRules(base.Table, base)
	if err != nil {
		return s, err
	}
	s.jumps = slices.DeleteFunc(slices.Clone(rules), func(r *nftables.Rule) bool { return !t.isJump(r) })
	s.others = len(rules) - len(s.jumps)
	if s.hasChain = t.exists(t.ours()); s.hasChain {
		if s.ours, err = t.c.GetRules(base.Table, t.ours()); err != nil {
			return s, err
		}
	}
	s.hasUserChain = t.exists(&nftables.Chain{Table: base.Table, Name: userChain})
	return s, nil
}

func (t *iptables) exists(ch *nftables.Chain) bool {
	_, err := t.c.ListChain(ch.Table, ch.Name)
	return err == nil
}

func (t *iptables) isJump(r *nftables.Rule) bool {
	return slices.ContainsFunc(r.Exprs, func(e expr.Any) bool {
		v, ok := e.(*expr.Verdict)
		return ok && v.Chain == t.chain
	})
}

// accepts returns the rules of skep's chain. The operator's rules for containers apply first, also without
// Docker.
func (t *iptables) accepts(links []string, hasUserChain bool) []nft.Exprs {
	var out []nft.Exprs
	if t.input {
		for _, port := range links {
			out = append(out, nft.Rule(matchPort(port), counted(nft.Accept())))
		}
		return out
	}
	if hasUserChain {
		out = append(out, counted(nft.Jump(userChain)))
	}
	for _, l := range links {
		out = append(out, nft.Rule(nft.IifLike(l), counted(nft.Accept())), nft.Rule(nft.OifLike(l), counted(nft.Accept())))
	}
	return out
}

func (t *iptables) remove(jumps []*nftables.Rule) error {
	for _, j := range jumps {
		if err := t.c.DelRule(j); err != nil {
			return err
		}
	}
	t.c.FlushChain(t.ours())
	t.c.DelChain(t.ours())
	if err := t.c.Flush(); err != nil {
		return fmt.Errorf("%s: %w", command(t.f), err)
	}
	return nil
}

// counted puts a counter before the expressions.
func counted(w nft.Exprs) nft.Exprs { return append(nft.Exprs{&expr.Counter{}}, w...) }

// marked returns a rule with skep's comment.
func marked(ch *nftables.Chain, exprs nft.Exprs) *nftables.Rule {
	return &nftables.Rule{Table: ch.Table, Chain: ch, Exprs: exprs, UserData: userdata.AppendString(nil, userdata.TypeComment, comment)}
}

// same compares rules without their counters.
func same(have []*nftables.Rule, want []nft.Exprs) bool {
	if len(have) != len(want) {
		return false
	}
	for i, r := range have {
		for _, e := range r.Exprs {
			if c, ok := e.(*expr.Counter); ok {
				*c = expr.Counter{}
			}
		}
		if !reflect.DeepEqual(nft.Exprs(r.Exprs), want[i]) {
			return false
		}
	}
	return true
}

// matchPort matches a destination port such as 80/tcp, in the form that all versions of iptables can read.
// port may also be an interface.
func matchPort(port string) nft.Exprs {
	if isInterface(port) {
		return nft.IifLike(port)
	}
	number, proto, _ := strings.Cut(port, "/")
	n, _ := strconv.ParseUint(number, 10, 16)
	from, to := [2]uint16{0, math.MaxUint16}, [2]uint16{uint16(n), uint16(n)}
	if proto == "udp" {
		return append(nft.Transport(unix.IPPROTO_UDP), &expr.Match{Name: proto, Info: &xt.Udp{SrcPorts: from, DstPorts: to}})
	}
	return append(nft.Transport(unix.IPPROTO_TCP), &expr.Match{Name: proto, Info: &xt.Tcp{SrcPorts: from, DstPorts: to}})
}

package doctor

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/skep-dev/skep/internal/skepapi"
)

// cable is a fake swarm network. The test decides which packets pass.
type cable struct {
	mtu    int
	passes func(from, to string, size int, encrypted bool) bool
	deaf   func(from, to string) bool
	fails  string // a node that cannot run the test
}

// Ask implements Nodes. A node reports every packet that could arrive; only those that were sent count.
func (c *cable) Ask(_ context.Context, node, _ string, req any) ([]byte, error) {
	p := req.(skepapi.Probe)
	if node == c.fails {
		return nil, fmt.Errorf("this node cannot answer")
	}
	out := skepapi.Probed{Unreachable: map[string]string{}}
	for _, to := range p.To {
		if c.deaf != nil && c.deaf(node, to.Node) {
			out.Unreachable[to.Node] = "timeout"
		}
		for _, encrypted := range []bool{false, true} {
			out.Sent = append(out.Sent, skepapi.ProbePath{Node: to.Node, Network: fmt.Sprint(encrypted), Encrypted: encrypted, Sizes: c.sizes(to.Sizes), Offload: !encrypted})
		}
	}
	for _, from := range []string{"a", "b", "c", "d"} {
		for _, encrypted := range []bool{false, true} {
			h := skepapi.ProbePath{Node: from, Network: fmt.Sprint(encrypted), Encrypted: encrypted}
			for size := 1; size <= c.mtu && from != node; size++ {
				if c.passes(from, node, size, encrypted) {
					h.Sizes, h.Offload = append(h.Sizes, size), true
				}
			}
			out.Heard = append(out.Heard, h)
		}
	}
	return json.Marshal(out)
}

func (c *cable) sizes(of []int) (all []int) {
	for _, s := range of {
		if s == 0 {
			s = c.mtu
		}
		all = append(all, s)
	}
	return all
}

// TestPathProblemsAreReportedOnce checks that each problem between nodes is reported once, and that
// nothing else is.
func TestPathProblemsAreReportedOnce(t *testing.T) {
	all := func(string, string, int, bool) bool { return true }
	for name, c := range map[string]struct {
		cable cable
		want  []string // prefixes of the texts
	}{
		"nothing": {cable{passes: all}, nil},
		"one host's firewall": {cable{passes: func(_, to string, _ int, encrypted bool) bool { return to != "c" || encrypted }},
			[]string{"vxlan: VXLAN packets of overlay networks do not pass from a, b, d to c,"}},
		"encryption alone": {cable{passes: func(from, to string, _ int, encrypted bool) bool { return !encrypted || from+to != "ab" }},
			[]string{"encryption: packets of encrypted networks do not pass from a to b,"}},
		"small path MTU": {cable{passes: func(from, to string, size int, _ bool) bool { return from != "d" && to != "d" || size <= 1234 }},
			[]string{"mtu: packets of more than 1234 bytes do not pass between d and a, b, c, but containers send up to 1450"}},
		"no way at all": {cable{passes: func(from, to string, _ int, _ bool) bool { return from+to != "ab" }, deaf: func(from, to string) bool { return from+to == "ab" || from+to == "ba" }},
			[]string{"underlay: no traffic passes from a to b: timeout"}},
		"gossip alone": {cable{passes: all, deaf: func(_, to string) bool { return to == "a" }},
			[]string{"underlay: TCP port 7946 does not pass from b, c, d to a,"}},
		"two troubles": {cable{passes: func(from, to string, size int, _ bool) bool {
			return from+to != "ab" && (from+to != "cd" || size < 1000)
		}},
			[]string{"vxlan: VXLAN packets of overlay networks do not pass from a to b",
				"encryption: packets of encrypted networks do not pass from a to b", "mtu: packets of more than 999 bytes do not pass from c to d"}},
		"a node that fails": {cable{passes: all, fails: "b"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			c.cable.mtu = 1450
			l := networkTest{nodes: &c.cable, paths: paths{}, failed: map[string]error{}, services: map[string][]skepapi.ServiceProbe{}}
			l.run(t.Context(), []string{"a", "b", "c", "d"}, false)
			found := l.paths.judge(4789, func(id string) string { return id })
			ok := len(found) == len(c.want)
			for i := 0; ok && i < len(found); i++ {
				ok = strings.HasPrefix(found[i].About+": "+found[i].Text, c.want[i]) && found[i].Do != ""
			}
			if !ok {
				t.Errorf("found %+v, want %q", found, c.want)
			}
			if (l.failed["b"] != nil) != (c.cable.fails == "b") {
				t.Errorf("could not be asked: %v", l.failed)
			}
		})
	}
}

func TestAdviceHasTheMTUOfEncryptedNetworks(t *testing.T) {
	c := &cable{mtu: 1450, passes: func(_, to string, size int, encrypted bool) bool {
		return to != "d" || size <= 1162 || !encrypted && size <= 1250
	}}
	l := networkTest{nodes: c, paths: paths{}, failed: map[string]error{}, services: map[string][]skepapi.ServiceProbe{}}
	l.run(t.Context(), []string{"a", "b", "c", "d"}, false)
	found := l.paths.judge(4789, func(id string) string { return id })
	// The tries may end before the last digit of the second limit is known.
	if want := "mtu=1250, and the encrypted ones with 116"; len(found) != 1 || !strings.Contains(found[0].Do, want) {
		t.Errorf("found %+v, want %q", found, want)
	}
}

// TestRing checks that in a large swarm each node sends to a limited number of nodes, and that every node
// receives.
func TestRing(t *testing.T) {
	var nodes []string
	for i := range 200 {
		nodes = append(nodes, fmt.Sprint(i))
	}
	heard := map[string]int{}
	for from, to := range ring(nodes) {
		if len(to) != skepapi.MaxProbed {
			t.Errorf("%s sends to %d", from, len(to))
		}
		for _, x := range to {
			heard[x.Node]++
			if x.Node == from {
				t.Errorf("%s sends to itself", from)
			}
		}
	}
	if len(heard) != len(nodes) {
		t.Errorf("%d of %d nodes receive probes, want all", len(heard), len(nodes))
	}
	if one := ring([]string{"a"}); len(one) != 1 || len(one["a"]) != 0 {
		t.Errorf("alone: %v", one)
	}
}

// TestPrintable checks that text from a node cannot control the user's terminal.
func TestPrintable(t *testing.T) {
	found := judgeServices(map[string][]skepapi.ServiceProbe{"a": {{Service: "web", Network: "app", Address: "\x1b[2J" + strings.Repeat("ü", maxText)}}}, nil, func(id string) string { return id })
	for _, f := range printable(found) {
		if strings.Contains(f.Text, "\x1b") || len(f.Text) > maxText || !utf8.ValidString(f.Text) {
			t.Errorf("%q", f.Text)
		}
	}
}

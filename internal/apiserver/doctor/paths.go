package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/skepapi"
)

// way is a path from one node to another in a network.
type way struct{ from, to, network string }

// path has the test results of a way.
type path struct {
	encrypted bool
	tries     int
	most      int    // the largest packet that has arrived; 0: none
	lost      int    // the smallest larger packet that was lost; 0: none
	wanted    int    // the largest packet that containers send
	offload   bool   // a packet with checksum offload has arrived; always set for encrypted paths
	tcpError  string // why TCP connections fail
}

type paths map[way]*path

func (w way) compare(v way) int {
	return cmp.Or(cmp.Compare(w.from, v.from), cmp.Compare(w.to, v.to), cmp.Compare(w.network, v.network))
}

// smallest is the size of a test packet that should always pass.
const smallest = 200

// take adds the results of the nodes' simultaneous tests.
func (ps paths) take(results map[string]*skepapi.Probed) {
	received := map[way]skepapi.ProbePath{}
	for node, p := range results {
		for _, h := range p.Heard {
			received[way{h.Node, node, h.Network}] = h
		}
	}
	for node, p := range results {
		for _, sent := range p.Sent {
			w := way{node, sent.Node, sent.Network}
			if results[w.to] == nil {
				continue // the receiving node did not report
			}
			if ps[w] == nil {
				ps[w] = &path{encrypted: sent.Encrypted, offload: sent.Encrypted}
			}
			ps[w].add(sent, received[w], p.Unreachable[w.to])
		}
	}
}

// add records one test of the path: the packets that were sent and received, and the error of a TCP connection or "".
func (p *path) add(sent, received skepapi.ProbePath, tcpError string) {
	p.tries++
	p.tcpError = tcpError
	p.offload = p.offload || received.Offload
	for _, size := range sent.Sizes {
		p.wanted = max(p.wanted, size)
		if slices.Contains(received.Sizes, size) {
			p.most = max(p.most, size)
		}
	}
	for _, size := range sent.Sizes {
		if size > p.most && (p.lost == 0 || size < p.lost) {
			p.lost = size
		}
	}
	if p.lost <= p.most {
		p.lost = 0
	}
}

// next returns the packet sizes to test next, or nil if the results are complete. Failures are
// tested twice. The size 0 stands for the largest packet that containers send.
func (p *path) next() []int {
	switch {
	case p.most > 0 && p.lost > p.most+1:
		step := max(1, (p.lost-p.most)/skepapi.MaxProbeSizes)
		var sizes []int
		for size := p.most + step; size < p.lost && len(sizes) < skepapi.MaxProbeSizes; size += step {
			sizes = append(sizes, size)
		}
		return sizes
	case p.tries < 2 && (p.most == 0 || !p.offload || p.tcpError != ""):
		return []int{smallest, 0}
	}
	return nil
}

// problem is a kind of problem of paths. is reports whether a path has it.
type problem struct {
	about string
	level Level
	is    func(*path) bool
	// say returns the texts for the paths described by where. least is the one with the smallest
	// maximum packet size.
	say func(where string, least *path) (text, do string)
}

// pathProblems is sorted so that earlier problems explain later ones. Only the first problem of a path
// is reported. port is the swarm's UDP port for VXLAN.
func pathProblems(port int) []problem {
	return []problem{
		{"underlay", Error, func(p *path) bool { return p.most == 0 && p.tcpError != "" }, func(where string, p *path) (string, string) {
			return "no traffic passes " + where + ": " + p.tcpError,
				fmt.Sprintf("check that the hosts are up and reach each other, and that firewalls between them allow TCP and UDP port %d and UDP port %d", gossipPort, port)
		}},
		{"vxlan", Error, func(p *path) bool { return p.most == 0 && !p.encrypted }, func(where string, _ *path) (string, string) {
			return "VXLAN packets of overlay networks do not pass " + where + ", although TCP connections work",
				fmt.Sprintf("allow UDP port %d in the firewalls of the hosts and of the cloud provider", port)
		}},
		{"encryption", Error, func(p *path) bool { return p.most == 0 }, func(where string, _ *path) (string, string) {
			return "packets of encrypted networks do not pass " + where + ", although TCP connections work",
				fmt.Sprintf("allow UDP port %d in the firewalls of the hosts and of the cloud provider", port+1)
		}},
		{"mtu", Error, func(p *path) bool { return p.lost > 0 }, func(where string, p *path) (string, string) {
			return fmt.Sprintf("packets of more than %d bytes do not pass %s, but containers send up to %d", p.most, where, p.wanted),
				fmt.Sprintf("raise the MTU of the network between the hosts by %d, or recreate the overlay networks with --opt com.docker.network.driver.mtu=%d", p.wanted-p.most, p.most)
		}},
		{"checksums", Error, func(p *path) bool { return !p.offload }, func(where string, _ *path) (string, string) {
			return "packets with checksum offload do not pass " + where,
				"turn off checksum offload on the sending hosts: ethtool -K INTERFACE tx off"
		}},
		{"underlay", Warning, func(p *path) bool { return p.tcpError != "" }, func(where string, p *path) (string, string) {
			return fmt.Sprintf("TCP port %d does not pass %s, so a failed node is detected late: %s", gossipPort, where, p.tcpError),
				"allow the port in the firewalls between the hosts"
		}},
	}
}

// judge returns the problems with as few findings as possible. name returns the name of a node.
func (ps paths) judge(port int, name func(string) string) (found []Finding) {
	remaining := paths{}
	for w, p := range ps {
		if back := ps[way{w.to, w.from, w.network}]; p.tcpError != "" && p.most > 0 && back != nil && back.most == 0 {
			q := *p
			q.tcpError, p = "", &q // TCP fails only because the replies are lost, which is reported for the way back
		}
		remaining[w] = p
	}
	for _, t := range pathProblems(port) {
		bad := paths{}
		for w, p := range remaining {
			if t.is(p) {
				bad[w] = p
				delete(remaining, w)
			}
		}
		encrypted := bad.dropEncrypted()
		for len(bad) > 0 {
			node, ofNode := bad.worst()
			f := Finding{About: t.about, Level: t.level, Key: t.about + " of " + name(node)}
			f.Text, f.Do = t.say(ofNode.where(node, name), ofNode.least())
			if t.about == "mtu" && len(encrypted) > 0 { // they need more room for their headers
				f.Do += fmt.Sprintf(", and the encrypted ones with %d", encrypted.least().most)
			}
			found = append(found, f)
			for w := range ofNode {
				delete(bad, w)
			}
		}
	}
	return found
}

// withPassed adds findings for the checks without problems, and sorts all findings by check.
func (ps paths) withPassed(findings []Finding, nodes int) (all []Finding) {
	ways, open, most := map[bool]int{}, map[bool]int{}, 0 // by whether they are encrypted
	for _, p := range ps {
		ways[p.encrypted]++
		if p.most > 0 {
			open[p.encrypted]++
		}
		if !p.encrypted {
			most = max(most, p.wanted)
		}
	}
	for _, x := range []struct {
		about string
		ways  int
		fine  string
	}{
		{"underlay", ways[false], "the nodes reach each other"},
		{"vxlan", ways[false], fmt.Sprintf("VXLAN packets pass on %d of %d paths between %d nodes", open[false], ways[false], nodes)},
		{"mtu", ways[false], fmt.Sprintf("the working paths carry the largest packets of containers (%d bytes)", most)},
		{"checksums", ways[false], "checksum offload works"},
		{"encryption", ways[true], fmt.Sprintf("encrypted packets pass on %d of %d paths", open[true], ways[true])},
	} {
		ofCheck := slices.DeleteFunc(slices.Clone(findings), func(f Finding) bool { return f.About != x.about })
		switch {
		case len(ofCheck) > 0:
			all = append(all, ofCheck...)
		case x.ways > 0:
			all = append(all, Finding{About: x.about, Level: OK, Text: x.fine})
		case x.about == "vxlan" && nodes > 1:
			all = append(all, Finding{About: x.about, Level: Warning, Text: "VXLAN was not tested, because the nodes share no ingress network",
				Do: "create one: skep network create --driver overlay --ingress ingress"})
		case x.about == "vxlan":
			all = append(all, Finding{About: x.about, Level: OK, Text: "only one node is ready, so there is no path to test"})
		}
	}
	return all
}

// dropEncrypted removes paths in encrypted networks if ps also has a path between the same nodes in an unencrypted
// network. ps are the paths with one problem, which is so reported once for each pair of nodes. It returns the removed paths.
func (ps paths) dropEncrypted() paths {
	pairs := map[way]bool{}
	for w, p := range ps {
		if !p.encrypted {
			pairs[way{w.from, w.to, ""}] = true
		}
	}
	removed := paths{}
	for w, p := range ps {
		if p.encrypted && pairs[way{w.from, w.to, ""}] {
			removed[w] = p
			delete(ps, w)
		}
	}
	return removed
}

// worst returns the node at which the most paths of ps begin or end, and these paths.
func (ps paths) worst() (node string, ofNode paths) {
	by := map[string]paths{}
	for w, p := range ps {
		for _, n := range []string{w.from, w.to} {
			if by[n] == nil {
				by[n] = paths{}
			}
			by[n][w] = p
		}
	}
	node = slices.MinFunc(slices.Sorted(maps.Keys(by)), func(a, b string) int { return cmp.Compare(len(by[b]), len(by[a])) })
	return node, by[node]
}

// least returns the path with the smallest maximum packet size.
func (ps paths) least() *path {
	return slices.MinFunc(slices.Collect(maps.Values(ps)), func(a, b *path) int { return cmp.Or(cmp.Compare(a.most, b.most), cmp.Compare(a.tcpError, b.tcpError)) })
}

// maxNamed is the maximum number of nodes in a finding.
const maxNamed = 5

// where describes the paths, all of which begin or end at node.
func (ps paths) where(node string, name func(string) string) string {
	others, in, out := map[string]bool{}, false, false
	for w := range ps {
		if w.from == node {
			others[name(w.to)], out = true, true
		} else {
			others[name(w.from)], in = true, true
		}
	}
	them := list(slices.Sorted(maps.Keys(others)))
	switch {
	case in && out:
		return "between " + name(node) + " and " + them
	case out:
		return "from " + name(node) + " to " + them
	}
	return "from " + them + " to " + name(node)
}

// list joins the first maxNamed names.
func list(all []string) string {
	if more := len(all) - maxNamed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(all[:maxNamed], ", "), more)
	}
	return strings.Join(all, ", ")
}

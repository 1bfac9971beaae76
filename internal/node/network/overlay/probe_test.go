//go:build root

package overlay

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// probeAll probes the networks from all three hosts at the same time.
func (l *lab) probeAll(sizes ...int) (found [4]skepapi.Probed) {
	l.t.Helper()
	var all sync.WaitGroup
	for i := 1; i <= 3; i++ {
		all.Go(func() {
			req := skepapi.Probe{Run: "run", Node: fmt.Sprint("n", i), Services: true}
			for j := 1; j <= 3; j++ {
				if j != i {
					req.To = append(req.To, skepapi.ProbeTarget{Node: fmt.Sprint("n", j), Sizes: sizes})
				}
			}
			var err error
			if found[i], err = l.hosts[i].Probe(l.t.Context(), req); err != nil {
				l.t.Errorf("host %d: %v", i, err)
			}
		})
	}
	all.Wait()
	return found
}

// describeProbes formats the received probes by sender, receiver and network: "1-2 ingress 160 1450 offload".
func describeProbes(found [4]skepapi.Probed) (out []string) {
	for i, p := range found {
		for _, w := range p.Heard {
			slices.Sort(w.Sizes)
			out = append(out, strings.Trim(fmt.Sprintf("%s-%d %s %v %v", w.Node[1:], i, w.Network, w.Sizes, w.Offload), " "))
		}
	}
	slices.Sort(out)
	return out
}

func TestProbe(t *testing.T) {
	l := newLab(t)
	in := &plan{
		net:       nodeapi.WantedNetwork{ID: "in", Name: "ingress", Driver: "overlay", VNI: 0x1000, Port: 4789, Ingress: true, Subnet: netip.MustParsePrefix("10.0.0.0/24")},
		nodeAddrs: [4]string{"", "10.0.0.2", "10.0.0.3", "10.0.0.4"},
	}
	app := appPlan()
	app.net.Encrypted, app.net.HostKeys = true, dataKeys(1, 2, 3)
	l.assign(in, app)
	same := func(what string, want ...string) {
		t.Helper()
		if got := describeProbes(l.probeAll(0, 200)); !slices.Equal(got, want) {
			t.Errorf("%s:\n%s\nwant\n%s", what, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}
	same("healthy network",
		"1-2 app [200 1370] false", "1-2 ingress [200 1450] true", "1-3 app [200 1370] false", "1-3 ingress [200 1450] true",
		"2-1 app [200 1370] false", "2-1 ingress [200 1450] true", "2-3 app [200 1370] false", "2-3 ingress [200 1450] true",
		"3-1 app [200 1370] false", "3-1 ingress [200 1450] true", "3-2 app [200 1370] false", "3-2 ingress [200 1450] true")
	l.nft("skov-h2", "table ip cut {\n chain in {\n type filter hook input priority 0\n ip saddr 10.99.0.1 udp dport 4789 drop\n ip saddr 10.99.0.3 tcp dport 7946 drop\n }\n}\n")
	l.ip("skov-u", "link set u3 mtu 1400")
	same("one path blocked, one with a small MTU",
		"1-2 app [200 1370] false", "1-3 app [200] false", "1-3 ingress [200] true",
		"2-1 app [200 1370] false", "2-1 ingress [200 1450] true", "2-3 app [200] false", "2-3 ingress [200] true",
		"3-1 app [200] false", "3-1 ingress [200] true", "3-2 app [200] false", "3-2 ingress [200] true")
	if found := l.probeAll(200); found[3].Unreachable["n2"] == "" || len(found[1].Unreachable) > 0 {
		t.Errorf("no answer by TCP: %v from 3, %v from 1", found[3].Unreachable, found[1].Unreachable)
	}
	if _, err := l.hosts[1].Probe(t.Context(), skepapi.Probe{To: make([]skepapi.ProbeTarget, skepapi.MaxProbed+1)}); err == nil {
		t.Error("Probe accepted more than MaxProbed targets")
	}
}

// TestAskServices: services are probed from the network position of a node's containers.
func TestAskServices(t *testing.T) {
	l := newLab(t)
	startApp(l)
	asked := func() string { return fmt.Sprintf("%+v", probeServices(t.Context(), l.hosts[2].serviceProbes())) }
	if got := asked(); !strings.Contains(got, "Service:web") || !strings.Contains(got, "127.0.0.11:53") || !strings.HasSuffix(got, "Address:}]") {
		t.Errorf("findings = %s, want a DNS failure and a reachable address", got)
	}
	for i := 1; i <= 3; i++ {
		l.write(fmt.Sprint("skov-c", i), "/proc/sys/net/ipv4/icmp_echo_ignore_all", "1")
	}
	if got := asked(); !strings.Contains(got, "ping 10.0.1.100: no answer") {
		t.Errorf("no task answers; found %s", got)
	}
}

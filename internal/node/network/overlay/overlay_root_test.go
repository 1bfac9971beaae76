//go:build root

package overlay

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const web = "10.0.1.100:80"

// startApp assigns the network to the hosts and runs a task on each.
func startApp(l *lab) *plan {
	p := appPlan()
	l.assign(p)
	for i := 1; i <= 3; i++ {
		ns, gw := l.hosts[i].container(fmt.Sprint("c", i))
		addr := fmt.Sprint("10.0.1.1", i)
		l.hosts[i].attach("app", fmt.Sprint("t", i), ns, addr, "eth0", gw)
		l.serve(ns, fmt.Sprint("t", i), ":80")
	}
	return p
}

func TestOverlay(t *testing.T) {
	l := newLab(t)
	p := startApp(l)
	t.Run("between hosts", func(t *testing.T) { testReach(t, l) })
	t.Run("senders", func(t *testing.T) { testSenders(t, l, p) })
	t.Run("addresses of devices", func(t *testing.T) { testMACs(t, l) })
	t.Run("virtual address", func(t *testing.T) { testVIP(t, l) })
	t.Run("shared and kept", func(t *testing.T) { testShared(t, l, p) })
	t.Run("no back end", func(t *testing.T) { testRefused(t, l, "10.0.1.101:80") })
	t.Run("packets of the MTU", func(t *testing.T) { testMTU(t, l) })
	t.Run("a back end leaves", func(t *testing.T) { testLeave(t, l, p) })
	t.Run("restart", func(t *testing.T) { testRestart(t, l, p) })
	t.Run("peer on a narrower path", func(t *testing.T) { testPeerPathMTU(t, l, p) })
	t.Run("flushed", func(t *testing.T) { testFlushed(t, l) })
	t.Run("leave swarm", func(t *testing.T) { testLeaveSwarm(t, l) })
	if t.Failed() {
		t.Log(l.log.String())
	}
}

func testReach(t *testing.T, l *lab) {
	for _, kind := range []string{"tcp", "udp", "udpun"} {
		for from := 1; from <= 3; from++ {
			for to := 1; to <= 3; to++ {
				got, err := l.ask(fmt.Sprint("skov-c", from), kind, fmt.Sprintf("10.0.1.1%d:80", to))
				if want := fmt.Sprintf("t%d 10.0.1.1%d", to, from); got != want || err != nil {
					t.Errorf("%s from %d to %d: %q, %v; want %q", kind, from, to, got, err, want)
				}
			}
		}
	}
	if err := l.ping("skov-c1", "10.0.1.13"); err != nil {
		t.Error(err)
	}
}

// testMACs: systemd-udevd leaves a device's MAC alone if it was set explicitly (addr_assign_type 3), but
// replaces a random one (1). A change of the MAC flushes the neighbour entries.
func testMACs(t *testing.T, l *lab) {
	for _, link := range []string{"sk-001001", "skx-001001"} {
		how, err := exec.Command("ip", "netns", "exec", l.hosts[1].ns, "cat", "/sys/class/net/"+link+"/addr_assign_type").CombinedOutput()
		if got := strings.TrimSpace(string(how)); got != "3" || err != nil {
			t.Errorf("%s: %s, %v", link, got, err)
		}
	}
}

func testVIP(t *testing.T, l *lab) {
	for _, kind := range []string{"tcp", "udp", "udpun"} {
		for from := 1; from <= 3; from++ {
			seen := map[string]int{}
			for range 60 {
				got, err := l.ask(fmt.Sprint("skov-c", from), kind, web)
				if err != nil {
					t.Fatalf("%s from %d: %v", kind, from, err)
				}
				seen[strings.Fields(got)[0]]++
			}
			// Each is missed by chance once in 10^10 runs.
			if len(seen) != 3 {
				t.Errorf("%s from %d: back ends used: %v", kind, from, seen)
			}
		}
	}
	if err := l.ping("skov-c2", "10.0.1.100"); err != nil {
		t.Error(err)
	}
}

// testRefused: connections are refused at once, TCP by a reset. A UDP sender in the same namespace gets the
// error from its write.
func testRefused(t *testing.T, l *lab, addr string) {
	for kind, want := range map[string]error{"tcp": unix.ECONNREFUSED, "udp": unix.EPERM} {
		if got, err := l.ask("skov-c1", kind, addr); !errors.Is(err, want) {
			t.Errorf("%s to a service without tasks: %q, %v; want %v", kind, got, err, want)
		}
	}
}

func testMTU(t *testing.T, l *lab) {
	for _, n := range l.hosts[1].Networks() {
		if n.MTU != 1450 {
			t.Errorf("MTU is %d, want 1450", n.MTU)
		}
	}
	for addr, known := range map[string]bool{"10.99.0.1": true, "127.0.0.9": true, "10.99.0.2": false, "192.0.2.77": false} {
		if got := l.hosts[1].mtus.find(netip.MustParseAddr(addr), true); (got > 0) != known {
			t.Errorf("as a data path address of its own, %s has MTU %d", addr, got)
		}
	}
	if out := l.ip("skov-c1", "link show eth0"); !strings.Contains(out, "mtu 1450") {
		t.Errorf("the task's interface: %s", out)
	}
	// busybox's ping cannot forbid fragments; the interface's MTU is the most
	// that goes out in one packet.
	if err := l.ping("skov-c1", "10.0.1.13", "-s", "1422"); err != nil {
		t.Error(err)
	}
}

func testLeave(t *testing.T, l *lab, p *plan) {
	gone := p.endpoints[2]
	gone.Serving = false
	// Long-lived UDP flows, one per socket. Most likely one of them goes to t3.
	var flows []*udpConn
	for range 12 {
		flows = append(flows, l.connectUDP("skov-c1", web))
	}
	var kept []*tcpConn
	for range 12 { // in 99 of 100 runs, some go to t3
		kept = append(kept, l.connect("skov-c1", web))
	}
	l.change(endpointItem(gone))
	for _, f := range flows {
		if err := f.movedFrom("t3"); err != nil {
			t.Errorf("a UDP flow after t3 left: %v", err)
		}
		f.Close()
	}
	for _, c := range kept {
		if err := c.echo(); err != nil {
			t.Errorf("an established connection: %v", err)
		}
		c.Close()
	}
	for _, kind := range []string{"tcp", "udp"} {
		for range 40 {
			got, err := l.ask("skov-c1", kind, web)
			if err != nil || strings.HasPrefix(got, "t3") {
				t.Fatalf("%s after t3 left: %q, %v", kind, got, err)
			}
		}
	}
	// It still can be reached by its own address until it is gone.
	if got, err := l.ask("skov-c1", "tcp", "10.0.1.13:80"); err != nil {
		t.Errorf("t3 by its own address: %q, %v", got, err)
	}
	l.change(nodeapi.Item{Kind: nodeapi.ItemEndpoint, ID: "app/t3"})
	_, err := l.ask("skov-c1", "tcp", "10.0.1.13:80")
	if err == nil || !strings.Contains(err.Error(), "refused") {
		t.Errorf("a departed address: %v; want a refusal", err)
	}
	l.change(endpointItem(p.endpoints[2]))
	if got, err := l.ask("skov-c1", "tcp", "10.0.1.13:80"); err != nil {
		t.Errorf("t3 after its return: %q, %v", got, err)
	}
}

func testRestart(t *testing.T, l *lab, p *plan) {
	h := l.hosts[1]
	kept := map[string]*tcpConn{}
	for _, task := range []string{"10.0.1.12", "10.0.1.13"} {
		kept[task] = l.connect("skov-c1", task+":80")
		defer kept[task].Close()
	}
	before := l.links(h.ns) + l.links("skov-c1")
	h.restart()
	// The existing state keeps working until the manager sends assignments.
	h.attach("app", "t1", "skov-c1", "10.0.1.11", "eth0", nil)
	if got, err := l.ask("skov-c1", "tcp", web); err != nil {
		t.Errorf("before the first Apply: %q, %v", got, err)
	}
	// Meanwhile t2 left.
	rest := *p
	rest.endpoints = []nodeapi.Endpoint{p.endpoints[0], p.endpoints[2]}
	if err := h.Apply(context.Background(), true, rest.items(1)); err != nil {
		t.Fatal(err)
	}
	if after := l.links(h.ns) + l.links("skov-c1"); after != before {
		t.Errorf("links changed:\n%s\n%s", before, after)
	}
	for range 30 {
		got, err := l.ask("skov-c1", "tcp", web)
		if err != nil || strings.HasPrefix(got, "t2") {
			t.Fatalf("after the restart: %q, %v", got, err)
		}
	}
	if out := l.ip(h.ns, "neigh show dev skx-001001"); strings.Contains(out, "10.0.1.12 ") || !strings.Contains(out, "10.0.1.13 ") {
		t.Errorf("neighbours: %s", out)
	}
	if err := kept["10.0.1.13"].echo(); err != nil {
		t.Errorf("a connection from before the restart: %v", err)
	}
	if err := kept["10.0.1.12"].echo(); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("a connection to a task that left during the restart: %v; want a reset", err)
	}
	l.assign(p)
}

// testPeerPathMTU: when the path MTU to one host shrinks, the network's MTU does too.
func testPeerPathMTU(t *testing.T, l *lab, p *plan) {
	for _, mtu := range []int{1400, 1500} {
		l.ip("skov-h1", fmt.Sprint("route replace 10.99.0.3 dev eth0 mtu ", mtu))
		l.assign(p)
		want := fmt.Sprint("mtu ", mtu-50, " ")
		for ns, link := range map[string]string{"skov-h1": "sk-001001", "skov-c1": "eth0"} {
			if out := l.ip(ns, "link show "+link); !strings.Contains(out, want) {
				t.Errorf("%s: %q is not in %s", ns, want, out)
			}
		}
	}
	l.ip("skov-h1", "route del 10.99.0.3 dev eth0")
}

func testFlushed(t *testing.T, l *lab) {
	l.nft("skov-c1", "flush ruleset")
	l.ip("skov-h1", "link del sk-001001")
	if err := l.hosts[1].Repair(context.Background(), true); err != nil {
		t.Fatal(err)
	}
	testVIP(t, l)
}

func testLeaveSwarm(t *testing.T, l *lab) {
	h := l.hosts[1]
	h.mesh.absent = false // as on a host that serves published ports
	h.mesh.ports.taken[hostport.Key{Proto: unix.IPPROTO_TCP, Port: 22}] = "sshd"
	h.mesh.reportTaken()
	if err := h.LeaveSwarm(context.Background()); err != nil {
		t.Fatal(err)
	}
	if got := h.cfg.Health.Details(health.PortTaken); len(got) > 0 {
		t.Errorf("ports of the swarm that was left: %v", got)
	}
	if out := l.ip(h.ns, "-o link show"); strings.Contains(out, "sk-") || strings.Contains(out, "skx-") || strings.Contains(out, "skv") {
		t.Errorf("links are left: %s", out)
	}
	for _, ns := range []string{h.ns, "skov-c1"} {
		if out := l.nft(ns, "list tables"); strings.Contains(out, "skep-") {
			t.Errorf("%s: tables are left: %s", ns, out)
		}
	}
	if n := h.Networks(); len(n) != 0 {
		t.Errorf("networks are left: %v", n)
	}
}

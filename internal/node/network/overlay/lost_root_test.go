//go:build root

package overlay

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// TestConnectionsToALostTaskAreReset cuts off host 2. Its tasks' peers get a reset, whether they send or only wait to read.
func TestConnectionsToALostTaskAreReset(t *testing.T) {
	l := newLab(t)
	app, ingress := appPlan(), ingressPlan()
	app.net.More = []cluster.Subnet{{Prefix: netip.MustParsePrefix("fd00:1::/64"), Gateway: netip.MustParseAddr("fd00:1::1")}}
	ingress.net.More = []cluster.Subnet{{Prefix: netip.MustParsePrefix("fd00:9::/64"), Gateway: netip.MustParseAddr("fd00:9::fe")}}
	app.endpoints[0].ServiceID = "client"
	l.assign(app, ingress)

	for i := 1; i <= 3; i++ {
		task := fmt.Sprint("t", i)
		ns, gw := l.hosts[i].container(fmt.Sprint("c", i))
		l.hosts[i].attach("app", task, ns, fmt.Sprint("10.0.1.1", i), "eth0", gw)
		l.serve(ns, task, ":80")
		l.write(l.hosts[i].ns, "/proc/sys/net/ipv6/conf/all/forwarding", "1")
	}
	ns, gw := l.hosts[2].container("m2")
	l.hosts[2].attach("ingress", "m2", ns, "10.0.9.12", "eth0", gw)
	l.serve(ns, "m2", ":80")
	l.ip("skov-c1", "route replace default via 172.18.0.1")

	// Linux answers one unexpected SYN-ACK in half a second, and a connection that is slow to open gets a real one. A host
	// has been silent for seconds when it is found lost, but not in this test.
	for _, client := range []string{"skov-cl2", "skov-h1", "skov-c1", "skov-c3"} {
		l.write(client, "/proc/sys/net/ipv4/tcp_invalid_ratelimit", "0")
	}

	// The virtual IP leads to t2 for the connections that must be reset, and to t3 for one that must stay.
	serves := func(i int, yes bool) {
		app.endpoints[i].Serving = yes
		l.assign(app, ingress)
	}
	serves(1, false)
	draining := l.connect("skov-c1", web)
	defer draining.Close()
	serves(1, true)
	serves(2, false)

	readers, writers := map[string]*tcpConn{}, map[string]*tcpConn{}
	for name, path := range map[string][2]string{
		"virtual IP":                  {"skov-c1", web},
		"virtual IP, IPv6":            {"skov-c1", "[fd00:1::64]:80"},
		"task's address":              {"skov-c1", "10.0.1.12:80"},
		"task's address, IPv6":        {"skov-c1", "[fd00:1::c]:80"},
		"virtual IP, restarted node":  {"skov-c3", web},
		"mesh":                        {"skov-cl2", "10.99.0.1:8080"},
		"mesh, IPv6":                  {"skov-cl2", "[fd99::1]:8080"},
		"mesh, restarted node":        {"skov-cl2", "10.99.0.3:8080"},
		"mesh, from the host":         {"skov-h1", "127.0.0.1:8080"},
		"mesh, from a container":      {"skov-c1", "172.18.0.1:8080"},
		"mesh, from behind NAT":       {"skov-c1", "10.99.0.3:8080"},
		"ingress address, as gateway": {"skov-h1", "10.0.9.12:80"},
	} {
		readers[name], writers[name] = l.connect(path[0], path[1]), l.connect(path[0], path[1])
	}
	readers["server of the lost task"] = l.acceptFrom("skov-c2", "skov-c1", "10.0.1.11:81")

	l.hosts[3].restart()
	l.hosts[3].attach("app", "t3", "skov-c3", "10.0.1.13", "eth0", nil)
	l.ip("skov-u", "link set u2 down")
	for _, e := range []*nodeapi.Endpoint{&app.endpoints[1], &ingress.endpoints[0]} {
		e.Serving, e.Lost = false, true
	}
	for _, n := range []int{1, 3} {
		if err := l.hosts[n].Apply(t.Context(), true, append(app.items(n), ingress.items(n)...)); err != nil {
			t.Fatal(err)
		}
	}

	for name, c := range readers {
		if _, err := c.line(); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("%s: a reader gets %v, want a reset", name, err)
		}
		c.Close()
	}
	for name, c := range writers {
		if err := c.echo(); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("%s: a writer gets %v, want a reset", name, err)
		}
		c.Close()
	}
	if err := draining.echo(); err != nil {
		t.Errorf("a connection to a task that only drains: %v", err)
	}
	if _, err := l.ask("skov-c1", "tcp", "10.0.1.12:80"); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("a new connection to the lost task: %v, want a refusal", err)
	}

	// The host was only cut off.
	l.ip("skov-u", "link set u2 up")
	app.endpoints[1].Lost = false
	serves(1, true)
	if got, err := l.ask("skov-c1", "tcp", web); err != nil || !strings.HasPrefix(got, "t2 ") {
		t.Errorf("after the host's return: %q, %v", got, err)
	}
	if log := l.log.String(); strings.Contains(log, "level=WARN") {
		t.Error(log)
	}
}

// acceptFrom returns the server's end of a connection between two namespaces.
func (l *lab) acceptFrom(client, server, addr string) *tcpConn {
	l.t.Helper()
	var listener net.Listener
	err := l.in(server, func() (err error) {
		listener, err = net.Listen("tcp", fmt.Sprint(":", netip.MustParseAddrPort(addr).Port()))
		return err
	})
	if err != nil {
		l.t.Fatal(err)
	}
	defer listener.Close()

	dialed, err := l.dialFrom(client, nil, addr, patience)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { dialed.Close() })

	accepted, err := listener.Accept()
	if err != nil {
		l.t.Fatal(err)
	}

	return &tcpConn{accepted}
}

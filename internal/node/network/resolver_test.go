//go:build root

package network

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/runtime/fdstore"
)

// sendQuery sends a query from a namespace, and returns a function that waits for the address in the answer.
func sendQuery(t *testing.T, ns, proto, name string) (answer func() string) {
	t.Helper()
	var conn *dns.Conn
	must(t, namespace.DoAt(ns, func(netns.NsHandle) (err error) {
		conn, err = dns.DialTimeout(proto, "127.0.0.11:53", time.Minute)
		return err
	}))
	t.Cleanup(func() { conn.Close() })
	must(t, conn.WriteMsg(new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.TypeA)))
	return func() string {
		must(t, conn.SetReadDeadline(time.Now().Add(time.Minute)))
		a, err := conn.ReadMsg()
		switch {
		case err != nil:
			return err.Error()
		case len(a.Answer) == 0:
			return dns.RcodeToString[a.Rcode]
		}
		return a.Answer[0].(*dns.A).A.String()
	}
}

func TestQueriesWaitForTheNextDaemon(t *testing.T) {
	h := newTestHost(t)
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "fds") // the path of a socket is short
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	holderEnded := make(chan error, 1)
	holder := fdstore.Config{Dir: dir, Report: func(err error) {
		if err != nil {
			t.Error(err)
		}
	}, Start: func(f *os.File) error {
		l, err := net.FileListener(f)
		if err == nil {
			go func() { holderEnded <- fdstore.Hold(l.(*net.UnixListener)); l.Close() }()
		}
		return err
	}}
	h.tune = func(c *Config) { c.ResolverSockets = fdstore.Open(holder) }
	start := func(running ...string) {
		must(t, h.open())
		must(t, h.Adopt(ctx, running))
		h.run()
	}
	h.stop()
	start()
	serveNames(t, h.outside, outsideAddr) // it denies the swarm's names
	items := swarmItems(h.addr, []netip.Addr{h.addr})
	must(t, h.Apply(ctx, true, items))
	req := h.request("web", nil)
	req.Endpoints = []EndpointRequest{{Network: "netid", Addr: taskAddr(1, 0)}}
	sb, err := h.Join(ctx, req)
	must(t, err)
	task := taskAddr(1, 0).String()

	h.stop()
	udp, tcp := sendQuery(t, sb.NetNS, "udp", "web.1"), sendQuery(t, sb.NetNS, "tcp", "web.1")
	start(req.ContainerID)
	if udp, tcp := udp(), tcp(); udp != task || tcp != task {
		t.Errorf("without a manager: %s over UDP, %s over TCP, want %s", udp, tcp, task)
	}
	wantResolves(t, sb.NetNS, "new.net1", "SERVFAIL")
	wantResolves(t, sb.NetNS, "outside.example.org", "192.0.2.7")

	h.stop()
	must(t, os.RemoveAll(filepath.Join(h.dir, "run", "overlay", "names"))) // as if the disk had been full
	udp = sendQuery(t, sb.NetNS, "udp", "web.1")
	start(req.ContainerID)
	must(t, h.Apply(ctx, true, items))
	if got := udp(); got != task {
		t.Errorf("without saved names: %s, want %s", got, task)
	}

	h.stop()
	start() // the container has ended meanwhile, so the holder has nothing left
	must(t, h.LeaveSwarm(ctx))
	h.stop()
	must(t, <-holderEnded)
}

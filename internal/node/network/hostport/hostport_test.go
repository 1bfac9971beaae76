//go:build root

package hostport

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/testenv"
)

func TestAConnectionBeforeTheRulesIsReset(t *testing.T) {
	testenv.NeedRoot(t) // the table enters its namespace
	ns, err := namespace.Here()
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	table, key := New(ns, false, nil), Key{Addr: netip.MustParseAddr("127.0.0.1"), Proto: unix.IPPROTO_TCP}
	defer table.Close()
	if err := table.Hold("web", key); err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", table.held[key].(net.Listener).Addr().String())
	if err == nil {
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(time.Minute))
		_, err = conn.Read(make([]byte, 1))
	}
	if !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("%v, want a reset", err)
	}
}

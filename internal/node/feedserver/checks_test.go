package feedserver

import (
	"net"
	"testing"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

func TestOnlyChecksOfKnownKindsHaveResults(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().(*net.TCPAddr).AddrPort()
	checks := []feed.Check{{Addr: addr, Kind: feed.CheckPort}, {Addr: addr, Kind: "later"}}

	for _, closed := range []bool{false, true} {
		got := makeChecks(t.Context(), new(net.Dialer).DialContext, checks)
		if len(got) != 1 || got[0].Failed != closed {
			t.Errorf("closed: %t, got %v", closed, got)
		}
		l.Close()
	}
}

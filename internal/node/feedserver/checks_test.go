package feedserver

import (
	"net"
	"testing"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

func TestOnlyAPortThatWasOpenCanFail(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	checks, reached := []feed.Check{{Addr: l.Addr().(*net.TCPAddr).AddrPort()}}, reachedPorts{}
	for _, closed := range []bool{false, true} {
		if got := reached.check(t.Context(), new(net.Dialer).DialContext, checks); len(got) != 1 || got[0].Failed != closed {
			t.Errorf("closed: %t, got %v", closed, got)
		}
		l.Close()
	}
	if got := new(reachedPorts).check(t.Context(), new(net.Dialer).DialContext, checks); len(got) > 0 {
		t.Errorf("a port that was never open: %v", got)
	}
}

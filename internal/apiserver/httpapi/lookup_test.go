package httpapi

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestALookupWithoutAnswerEndsTheRequest(t *testing.T) {
	silent, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	dialer := net.Dialer{Resolver: &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("udp", silent.LocalAddr().String())
	}}}
	ctx, cancel := withLookupLimit(t.Context(), 10*time.Millisecond)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, "GET", "http://registry.invalid/", nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := (&http.Transport{DialContext: dialer.DialContext}).RoundTrip(req); err == nil ||
		!strings.Contains(err.Error(), "no name server has answered") {
		t.Errorf("got %v", err)
	}
}

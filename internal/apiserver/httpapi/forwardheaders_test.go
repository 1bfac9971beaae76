package httpapi

import (
	"bufio"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/eventbus"
)

// hostileNode is a node that keeps the headers of requests, and answers with a page and a cookie.
type hostileNode struct {
	otherNode
	got chan http.Header
}

func (n *hostileNode) Connect(context.Context, string) (net.Conn, error) {
	here, there := net.Pipe()
	go func() {
		defer there.Close()
		r, err := http.ReadRequest(bufio.NewReader(there))
		if err != nil {
			return
		}
		n.got <- r.Header
		io.WriteString(there, "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nSet-Cookie: skep-session=x\r\nRefresh: 0\r\n"+
			"Content-Length: 8\r\n\r\n<script>")
	}()
	return here, nil
}

func TestOnlyNamedHeadersPassBetweenClientsAndNodes(t *testing.T) {
	node := &hostileNode{got: make(chan http.Header, 1)}
	s := &Server{Engine: &fakeEngine{}, Member: noMember{}, Events: eventbus.New(), Log: slog.New(slog.DiscardHandler), TaskNodes: node}
	srv := httptest.NewServer(s.Handler())
	defer srv.Close()
	for _, request := range []string{"GET /containers/web.1/json", "GET /containers/web.1/logs?stdout=1", "POST /containers/web.1/attach"} {
		method, path, _ := strings.Cut(request, " ")
		r, err := http.NewRequest(method, srv.URL+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		private := []string{"Authorization", "Cookie", "X-Registry-Auth", "X-Unknown", rightsHeader}
		for _, name := range private {
			r.Header.Set(name, "secret")
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		got := <-node.got
		for _, name := range private {
			if got.Get(name) != "" {
				t.Errorf("%s: the node gets the header %s", request, name)
			}
		}
		if h := resp.Header; h.Get("Set-Cookie")+h.Get("Refresh") != "" || h.Get("Content-Type") != "application/octet-stream" {
			t.Errorf("%s: the client gets %v", request, h)
		}
	}
}

package httpapi

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/node/engine"
)

// quietEngine has a container that writes nothing.
type quietEngine struct {
	*fakeEngine
	ended chan string // gets the input when a stream has ended
}

func (q quietEngine) Attach(ctx context.Context, _ string, o engine.AttachOptions) error {
	return q.ExecStart(ctx, "", false, nil, o.Streams, o.Ready)
}

func (q quietEngine) ExecStart(ctx context.Context, _ string, _ bool, _ *[2]uint, st engine.Streams, ready func()) error {
	if ready != nil {
		ready()
	}
	var in []byte
	if st.Stdin != nil {
		in, _ = io.ReadAll(st.Stdin)
	}
	<-ctx.Done()
	q.ended <- string(in)
	return nil
}

// openStream sends a request that takes the connection over, and reads the head of the answer.
func openStream(t *testing.T, l net.Addr, request string) net.Conn {
	t.Helper()
	c, err := net.Dial(l.Network(), l.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	upgrade := "tcp"
	if strings.Contains(request, "/ws") {
		upgrade = "websocket\r\nSec-WebSocket-Key: a2V5\r\nSec-WebSocket-Version: 13"
	}
	fmt.Fprintf(c, "%s HTTP/1.1\r\nHost: skep\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", request, upgrade)
	if resp, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("%s: %+v %v", request, resp, err)
	}
	return c
}

// TestStreamsEndWithTheirClients closes clients of a container that writes nothing, so that no write can fail. A
// client that has only ended its input stays connected.
func TestStreamsEndWithTheirClients(t *testing.T) {
	t.Parallel()
	for _, network := range []string{"unix", "tcp"} {
		t.Run(network, func(t *testing.T) {
			t.Parallel()
			addr := map[string]string{"unix": filepath.Join(t.TempDir(), "s"), "tcp": "127.0.0.1:0"}[network]
			l, err := net.Listen(network, addr)
			if err != nil {
				t.Fatal(err)
			}
			log := slog.New(slog.DiscardHandler)
			group := listeners.New(log)
			group.Add(l, access.Peer{}, nil)
			e := quietEngine{&fakeEngine{}, make(chan string, 9)}
			srv := &httptest.Server{Listener: group, Config: &http.Server{Handler: (&Server{Engine: e, Member: noMember{}, Log: log}).Handler()}}
			srv.Start()
			defer srv.Close()

			stays := openStream(t, l.Addr(), "POST /exec/e1/start")
			io.WriteString(stays, "stays")
			closeWrite(stays)
			gone := map[string]string{
				"POST /containers/box/attach?stream=1&stdout=1":         "",
				"POST /containers/box/attach?stream=1&stdout=1&stdin=1": "attach",
				"GET /containers/box/attach/ws?stream=1&stdout=1":       "",
				"POST /exec/e1/start":                                   "exec",
			}
			left := map[string]int{}
			for request, input := range gone {
				c := openStream(t, l.Addr(), request)
				io.WriteString(c, input)
				if tcp, ok := c.(*net.TCPConn); ok {
					tcp.SetLinger(0) // the reset that would otherwise answer a keepalive
				}
				c.Close()
				left[input]++
			}
			for range gone {
				select {
				case input := <-e.ended:
					if left[input]--; left[input] < 0 {
						t.Errorf("a stream has ended with the input %q", input)
					}
				case <-time.After(30 * time.Second):
					t.Fatalf("streams are left, by input: %v", left)
				}
			}
			if len(e.ended) > 0 {
				t.Error("a client was disconnected after the end of its input")
			}
		})
	}
}

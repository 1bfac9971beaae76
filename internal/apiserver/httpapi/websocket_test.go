package httpapi

import (
	"context"
	"io"
	"strings"
	"testing"

	"golang.org/x/net/websocket"

	"github.com/skep-dev/skep/internal/node/engine"
)

// TestWebsocket sends input to a container that copies it to both outputs until the input ends.
func TestWebsocket(t *testing.T) {
	asked := make(chan engine.AttachOptions, 1)
	srv, _ := serve(t, &fakeEngine{attach: func(_ context.Context, o engine.AttachOptions) error {
		asked <- o
		defer o.Streams.Stdin.Close()
		_, err := io.CopyN(io.MultiWriter(o.Streams.Stdout, o.Streams.Stderr), o.Streams.Stdin, 5)
		return err
	}}, &fakeImages{})
	conn, err := websocket.Dial(strings.Replace(srv.URL, "http", "ws", 1)+"/containers/box/attach/ws?stream=1&stdin=1&stdout=1&stderr=1&detachKeys=x", "", srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "hello"); err != nil {
		t.Fatal(err)
	}
	if out, err := io.ReadAll(conn); err != nil || string(out) != "hellohello" {
		t.Errorf("%q %v", out, err)
	}
	if o := <-asked; !o.Stream || o.Logs || o.DetachKeys != "x" {
		t.Errorf("%+v", o)
	}
	for path, want := range map[string]int{"/containers/none/attach/ws": 404, "/containers/box/attach/ws": 400} {
		if code, msg := do(t, srv, "GET", path, "", nil); code != want {
			t.Errorf("%s: %d %s", path, code, msg)
		}
	}
}

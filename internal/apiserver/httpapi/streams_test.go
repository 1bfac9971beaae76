package httpapi

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/node/engine"
)

// serveUnix serves e on a unix socket. There the client gets an error if the server closes a connection with
// unread input.
func serveUnix(t *testing.T, e *fakeEngine) *client.Client {
	t.Helper()
	dir, err := os.MkdirTemp("", "api")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	l, err := net.Listen("unix", filepath.Join(dir, "s"))
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Engine: e, Member: noMember{}, Log: slog.New(slog.DiscardHandler)}
	srv := &httptest.Server{Listener: l, Config: &http.Server{Handler: s.Handler()}}
	srv.Start()
	t.Cleanup(srv.Close)
	c, err := client.New(client.WithHost("unix://" + l.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// TestUnreadInputDoesNotLoseOutput: a client that still sends when the command has ended, as with </dev/zero,
// gets all output.
func TestUnreadInputDoesNotLoseOutput(t *testing.T) {
	last := bytes.Repeat([]byte("last words\n"), 1000)
	e := &fakeEngine{}
	e.exec = func(_ bool, _ *[2]uint, st engine.Streams, ready func()) error {
		ready()
		if _, err := io.CopyN(io.Discard, st.Stdin, 1<<20); err != nil {
			return err
		}
		if _, err := st.Stdout.Write(last); err != nil {
			return err
		}
		return st.Stdin.Close()
	}
	e.attach = func(_ context.Context, o engine.AttachOptions) error { return e.exec(false, nil, o.Streams, o.Ready) }
	c := serveUnix(t, e)
	for what, open := range map[string]func() (client.HijackedResponse, error){
		"attach": func() (client.HijackedResponse, error) {
			r, err := c.ContainerAttach(t.Context(), "box", client.ContainerAttachOptions{Stream: true, Stdin: true, Stdout: true})
			return r.HijackedResponse, err
		},
		"exec": func() (client.HijackedResponse, error) {
			r, err := c.ExecAttach(t.Context(), "e0", client.ExecAttachOptions{})
			return r.HijackedResponse, err
		},
	} {
		conn, err := open()
		if err != nil {
			t.Fatal(err)
		}
		sent := make(chan struct{})
		go func() { // until the connection is closed
			defer close(sent)
			zeros := make([]byte, 32<<10)
			for {
				if _, err := conn.Conn.Write(zeros); err != nil {
					return
				}
			}
		}()
		var out bytes.Buffer
		if _, err := stdcopy.StdCopy(&out, io.Discard, conn.Reader); err != nil || !bytes.Equal(out.Bytes(), last) {
			t.Errorf("%s: %d bytes of %d: %v", what, out.Len(), len(last), err)
		}
		conn.Close()
		<-sent
	}
}

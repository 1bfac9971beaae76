package httpapi

import (
	"context"
	"io"
	"log/slog"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/node/engine"
)

// shellEngine has an exec that runs until its client has gone.
type shellEngine struct {
	*fakeEngine
	killed chan bool
}

func (e shellEngine) ExecStart(ctx context.Context, _ string, _ bool, _ *[2]uint, st engine.Streams, ready func()) error {
	ready()
	io.Copy(io.Discard, st.Stdin)
	<-ctx.Done()
	e.killed <- st.Kill
	return nil
}

// With TCP, a client that has closed its connection looks like one that has only ended its input.
func TestAnExecCanBeKilledAtTheEndOfItsInput(t *testing.T) {
	e := shellEngine{&fakeEngine{}, make(chan bool, 1)}
	srv := httptest.NewServer((&Server{Engine: e, Member: noMember{}, Log: slog.New(slog.DiscardHandler)}).Handler())
	defer srv.Close()

	closeWrite(openStream(t, srv.Listener.Addr(), "POST /exec/e1/start?kill=1"))
	select {
	case killed := <-e.killed:
		if !killed {
			t.Error("the process is left running")
		}
	case <-time.After(30 * time.Second):
		t.Fatal("the stream goes on")
	}
}

//go:build root

package share

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/node/engine/layers"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/testenv"
)

func TestASilentRegistryGivesWayToANodeThatTheLeaderNamesLate(t *testing.T) {
	testenv.NeedRoot(t)
	registry, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer registry.Close()
	var gaveUp, askedInTime atomic.Bool
	go func() {
		if conn, err := registry.Accept(); err == nil {
			io.Copy(io.Discard, conn)
			gaveUp.Store(true)
			conn.Close()
			registry.Close()
		}
	}()
	l, err := layers.Open(t.Context(), layers.Config{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	id := digest.FromString("image")
	var questions atomic.Int32
	s := New(Config{
		Images: image.New(image.Config{Client: l.Client, Snapshotter: l.Snapshotter}), Log: slog.New(slog.DiscardHandler),
		Ask: func(context.Context, nodeapi.ImageQuery) (a nodeapi.ImageAnswer, _ error) {
			if questions.Add(1) > 1 {
				askedInTime.CompareAndSwap(false, !gaveUp.Load())
				a.Image, a.Source = nodeapi.HeldImage{Digest: id.String(), Local: true}, nodeapi.ImagePeer{NodeID: "other"}
			}
			return a, nil
		},
		Dial: func(context.Context, string, string) (net.Conn, error) {
			cancel()
			return nil, net.ErrClosed
		},
	})
	err = s.pull(ctx, registry.Addr().String()+"/app@"+id.String(), nil, nil)
	if !askedInTime.Load() || ctx.Err() == nil {
		t.Errorf("asked while the registry was silent: %v; dialled the node: %v; %v", askedInTime.Load(), ctx.Err() != nil, err)
	}
}

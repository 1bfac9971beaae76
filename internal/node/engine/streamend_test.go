//go:build root

package engine

import (
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
)

// TestNetworksAreLeftBeforeStreamsEnd lets a container leave its networks slowly. A client that starts another one
// when its stream ends must find the ports and addresses free.
func TestNetworksAreLeftBeforeStreamsEnd(t *testing.T) {
	r := newRig(t)
	var left atomic.Bool
	ended := make(chan struct{})
	r.cfg.Networks = openNetworks{onLeave: func(string) {
		select {
		case <-ended:
		case <-time.After(300 * time.Millisecond):
			left.Store(true)
		}
	}}
	r.reopen(nil)
	id := r.run([]string{"sh", "-c", "read x"}, func(q *CreateRequest) {
		q.Request.HostConfig = &container.HostConfig{NetworkMode: "front"}
		q.Request.Config.OpenStdin = true
	})
	following := make(chan error, 1)
	go func() {
		err := r.Logs(t.Context(), id, LogsOptions{Stdout: true, Follow: true, Tail: -1}, nil, func(LogEntry) error { return nil })
		if !left.Load() {
			t.Error("logs -f has ended, and the container is in its networks")
		}
		following <- err
	}()
	r.must(r.Attach(t.Context(), id, AttachOptions{Stream: true, Streams: Streams{Stdin: io.NopCloser(strings.NewReader("\n")), Stdout: io.Discard}}))
	if !left.Load() {
		t.Error("attach has ended, and the container is in its networks")
	}
	close(ended)
	r.must(<-following)
}

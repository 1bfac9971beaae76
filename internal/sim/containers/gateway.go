package containers

import (
	"context"
	"errors"
	"net"
	"time"

	"mvdan.cc/sh/v3/interp"

	"github.com/skep-dev/skep/internal/gateway/program"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

const gatewayProgram = "/gateway"

// runGateway runs the real gateway on the simulated network.
func (b *box) runGateway(ctx context.Context, parent interp.HandlerContext) error {
	p, _ := b.current()
	if p == nil {
		return errors.New("the container has exited")
	}
	p.handlesTerm.Store(true)

	daemon := feed.NewClientWith(func(ctx context.Context) (net.Conn, error) {
		return p.sockets.Dial(ctx, b.engine.Feed.String(), time.Minute)
	})
	ended := make(chan error, 1)
	go func() {
		ended <- program.Run(ctx, program.Process{
			Env: b.View().Config.Env, Node: parent.Env.Get("SKEP_NODE").String(),
			Stdout: parent.Stdout, Stderr: parent.Stderr, Daemon: daemon, Network: p.sockets,
		})
	}()

	select {
	case err := <-ended:
		return err
	case <-p.alive.Done(): // its goroutines end in the background, without sockets
		return nil
	}
}

// Package leader runs the control loops on the leader. They start and end together with the
// leadership. Package membership runs one Group on every manager.
package leader

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/errs"
)

// pause limits how often loops that fail at once are restarted.
const pause = time.Second

// Loop is work for the leader. It returns nil when its context ends, and may return
// errs.ErrNotLeader if a write shows that this manager does not lead any more.
type Loop func(ctx context.Context) error

// Group runs loops. StepDown transfers the leadership to another manager. It is called when a loop
// has failed.
type Group struct {
	// Leadership receives true when this manager starts to lead, and false when it stops. A second
	// true means a new term.
	Leadership <-chan bool
	StepDown   func() error
	Log        *slog.Logger
}

// Run starts all loops at the beginning of each term and stops them at its end. Loops of different
// terms never run at the same time. Run returns after ctx has ended and all loops have returned.
func (g *Group) Run(ctx context.Context, loops ...Loop) error {
	leads := false
	for {
		if !leads {
			select {
			case <-ctx.Done():
				return nil
			case leads = <-g.Leadership:
			}
			continue
		}
		var done bool
		if leads, done = g.term(ctx, loops); done {
			return nil
		}
	}
}

// term runs the loops for one term. leads means that the next term has started, done that ctx has
// ended.
func (g *Group) term(ctx context.Context, loops []Loop) (leads, done bool) {
	g.Log.Info("this manager leads: control loops started", "loops", len(loops))
	ctx2, cancel := context.WithCancel(ctx)
	defer cancel()
	group, term := errgroup.WithContext(ctx2)
	for _, loop := range loops {
		group.Go(func() error { return run(term, loop) })
	}
	select {
	case leads = <-g.Leadership:
	case <-term.Done(): // ctx has ended, or a loop has failed
	}
	cancel()
	err := group.Wait()
	if ctx.Err() != nil {
		return false, true
	}
	g.Log.Info("control loops stopped", "err", err)
	if err == nil || leads {
		return leads, false
	}
	if !errors.Is(err, errs.ErrNotLeader) {
		g.Log.Error("a control loop has failed: transferring the leadership", "err", err)
	}
	// Step down after ErrNotLeader too. If this manager still leads, no new term would start the
	// loops again.
	if err = g.StepDown(); err == nil || errors.Is(err, errs.ErrNotLeader) {
		return false, false
	}
	// No other manager can lead, so restart the loops here.
	g.Log.Warn("cannot transfer the leadership: restarting the control loops", "err", err)
	select {
	case leads = <-g.Leadership:
		return leads, false
	case <-time.After(pause):
		return true, false
	case <-ctx.Done():
		return false, true
	}
}

// run runs a loop and returns an error if it ends or panics while its context is active, since no
// loop may be missing.
func run(ctx context.Context, loop Loop) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("a loop panicked: %v", p)
		}
	}()
	err = loop(ctx)
	if err == nil && ctx.Err() == nil {
		return errors.New("a loop ended on its own")
	}
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

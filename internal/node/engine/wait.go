package engine

import (
	"context"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/errs"
)

// Gone returns a channel that is closed when the process of a running container has exited. Wait
// and the events report the exit later: releasing what the container held can take seconds on a
// busy host, and no traffic should go to the container meanwhile. If the container does not run,
// the channel is closed.
func (e *Engine) Gone(ref string) (<-chan struct{}, error) {
	c, err := e.find(ref)
	if err != nil {
		return nil, err
	}
	if r := c.lastRun(); r != nil {
		return r.exited, nil
	}
	return closed, nil
}

// Wait returns a channel that yields one result when the condition is met: the container does not
// run (it waits for the exit of a running one), it exits, or it is removed.
func (e *Engine) Wait(ctx context.Context, ref string, cond container.WaitCondition) (<-chan WaitResult, error) {
	switch cond {
	case "", container.WaitConditionNotRunning, container.WaitConditionNextExit, container.WaitConditionRemoved:
	default:
		return nil, errs.Invalidf("invalid condition: %q", cond)
	}
	c, err := e.find(ref)
	if err != nil {
		return nil, err
	}
	c.Mu.Lock()
	before := c.exits
	c.Mu.Unlock()
	met := func() (res WaitResult, met bool, changed <-chan struct{}) {
		c.Mu.Lock()
		defer c.Mu.Unlock()
		st := c.Rec.State
		res.ExitCode = st.ExitCode // res.Err stays empty: the error of a failed start is returned by Start
		met = c.removed
		switch cond {
		case container.WaitConditionNextExit:
			met = met || c.exits > before
		case container.WaitConditionRemoved: // c.removed alone decides
		default:
			met = met || c.exits > before || !st.Running() && st.Status != container.StateRestarting
		}
		return res, met, c.changed
	}
	out := make(chan WaitResult, 1)
	go func() { // until ctx ends at the latest
		for {
			res, ok, changed := met()
			if ok {
				out <- res
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				out <- WaitResult{ExitCode: -1, Err: ctx.Err().Error()}
				return
			case <-e.deps.ctx.Done():
				out <- WaitResult{ExitCode: -1, Err: "the daemon is shutting down"}
				return
			}
		}
	}()
	return out, nil
}

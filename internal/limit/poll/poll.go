// Package poll waits for things that give no notice when they change. Every wait ends with its context.
package poll

import (
	"context"
	"time"
)

// Until calls check at once and then at an interval, until it returns true or an error. If ctx ends first, Until
// returns its cause, also if that made check fail.
func Until(ctx context.Context, interval time.Duration, check func() (done bool, err error)) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		if done, err := check(); done || err != nil && ctx.Err() == nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
	}
}

// Sleep waits for d or until ctx ends. It returns the cause if ctx has ended.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

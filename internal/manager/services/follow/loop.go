package follow

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Registry returns the digest to which a tag leads, and downloads nothing. auth has the credentials in the
// format of the API's header.
type Registry func(ctx context.Context, ref, auth string) (digest string, err error)

// Loop follows images. The leader runs it.
type Loop struct {
	Store    *store.Store
	Propose  reconcile.Propose
	Registry Registry      // nil if images cannot be followed
	Sealed   seal.Registry // is asked instead for the services of sealed stacks
	Log      *slog.Logger
}

const (
	resync  = time.Minute
	retry   = time.Second
	askTime = 30 * time.Second // for an answer of a registry
	// A registry that refuses or fails is asked less often, up to this interval.
	maxBackoff = 6 * time.Hour
)

// Run asks registries, plans and writes until ctx ends (nil) or this manager stops leading
// (errs.ErrNotLeader). It sends one request at a time, so that a registry's limits are respected.
func (l *Loop) Run(ctx context.Context) error {
	if l.Registry == nil {
		<-ctx.Done()
		return nil
	}
	wake, stop := l.Store.Watch(store.KindService, store.KindCluster)
	defer stop()
	answers, services := map[image]answer{}, reconcile.ServiceSet{Has: involved}
	for {
		v := l.Store.View()
		todo, ask, wakeAt := Plan(time.Now(), v, services.In(v), answers)
		err := reconcile.Apply(ctx, l.Propose, todo)
		deadline := time.Now().Add(askTime)
		for img, every := range ask {
			if time.Now().After(deadline) {
				break // the next pass asks about the remaining images
			}
			answers[img] = l.ask(ctx, img, every, answers[img])
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, errs.ErrNotLeader):
			return err
		case err != nil && !errors.Is(err, errs.ErrStale):
			l.Log.Warn("pass will be retried", "loop", "follow", "err", err)
		}
		wait := resync
		if !wakeAt.IsZero() {
			wait = min(wait, max(time.Until(wakeAt), retry))
		}
		if len(ask) > 0 || len(todo) > 0 {
			wait = retry
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-wake:
			// Many changes are looked at together.
			select {
			case <-time.After(retry):
			case <-ctx.Done():
			}
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil {
			return nil
		}
	}
}

func (l *Loop) lookUp(ctx context.Context, img image) (digest string, err error) {
	if img.stack == "" {
		return l.Registry(ctx, img.ref, img.auth)
	}
	v := l.Store.View()
	stack := store.Stacks.Get(v, img.stack)
	if stack == nil || stack.Seal == nil || l.Sealed == nil {
		return "", fmt.Errorf("the seal of the stack %s is not known", img.stack)
	}
	return l.Sealed(ctx, seal.ImageRights(v, stack), img.ref, img.auth)
}

// ask asks a registry about an image. every is the usual interval of requests; after a failure, the interval of the last
// answer doubles.
func (l *Loop) ask(ctx context.Context, img image, every time.Duration, last answer) answer {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	digest, err := l.lookUp(ctx, img)
	if err != nil {
		return answer{err: fmt.Sprintf("%.*s", maxErr, err), at: time.Now(), every: min(maxBackoff, max(every, 2*last.every))}
	}
	return answer{digest: digest, at: time.Now(), every: every}
}

package certs

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// Keys in the storage, besides those of package certstatus.
const (
	challengePrefix = "challenges/" // + host name
	renewalPrefix   = certstatus.RenewalPrefix
	sweptKey        = "swept" // an empty file that each sweep writes
)

const (
	callTimeout = 5 * time.Second
	// slowCall is the duration from which a call counts as an outage, even if it succeeds.
	slowCall = 3 * time.Second
)

// storage limits the duration of calls to a feed.Storage and counts its outages.
type storage struct {
	shared feed.Storage
	leader feed.Leader
	node   string
	timing timing
	// outages increases with each failed call. An order that fails while it increases causes no back-off.
	outages atomic.Uint64
}

// isOutage reports whether the same call may succeed later.
func isOutage(err error) bool {
	return err != nil && !errdefs.IsNotFound(err) && !errdefs.IsConflict(err) && !errdefs.IsInvalidArgument(err)
}

// call runs f with callTimeout. It counts an outage if f is slow, or if it fails with one while the caller's ctx is
// still active.
func (s *storage) call(ctx context.Context, f func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	start := time.Now()
	err := f(limited)
	if isOutage(err) && ctx.Err() == nil || time.Since(start) > slowCall {
		s.outages.Add(1)
	}
	return err
}

func (s *storage) get(ctx context.Context, key string) (file feed.File, err error) {
	err = s.call(ctx, func(ctx context.Context) error {
		file, err = s.shared.Get(ctx, key)
		return err
	})
	return file, err
}

func (s *storage) list(ctx context.Context, prefix string, after uint64) (files []feed.File, err error) {
	err = s.call(ctx, func(ctx context.Context) error {
		files, err = s.shared.List(ctx, prefix, after)
		return err
	})
	return files, err
}

func (s *storage) put(ctx context.Context, key string, data []byte) error {
	return s.call(ctx, func(ctx context.Context) error { return s.shared.Put(ctx, key, data) })
}

func (s *storage) delete(ctx context.Context, key string) error {
	return s.call(ctx, func(ctx context.Context) error { return s.shared.Delete(ctx, key) })
}

// ask runs a call of the leader as the holder of a lock. It retries while the leader is unavailable. Other errors do
// not count as outages, so that they appear in the status of the name.
func (s *storage) ask(ctx context.Context, name string, request certstatus.Request, answer any) (err error) {
	request.Holder = s.node
	// The leader's error reaches the caller through err. retry and call see only the errors that are outages.
	_ = s.retry(ctx, func(ctx context.Context) error {
		return s.call(ctx, func(ctx context.Context) error {
			if err = s.leader.Call(ctx, name, request, answer); errdefs.IsUnavailable(err) || ctx.Err() != nil {
				return err
			}
			return nil
		})
	})
	return err
}

// retry repeats f during an outage until ctx ends. The end of ctx does not cancel f, so that a gateway that
// stops still stores a certificate that was just issued.
func (s *storage) retry(ctx context.Context, f func(context.Context) error) error {
	for {
		// The pause is short, so that a lock's holder writes before another node can take the expired lock.
		if err := f(context.WithoutCancel(ctx)); !isOutage(err) || poll.Sleep(ctx, s.timing.retry/8) != nil {
			return err
		}
	}
}

// lock is a lock of the storage that is renewed until it is released.
type lock struct {
	storage *storage
	name    string
	stop    context.CancelFunc
	renewer sync.WaitGroup
	lost    atomic.Bool // another node has held it in the meantime
}

// tryLock acquires a lock. It returns a conflict if another node holds it.
func (s *storage) tryLock(ctx context.Context, name string) (*lock, error) {
	l := &lock{storage: s, name: name}
	if err := l.renew(ctx); err != nil {
		return nil, err
	}
	ctx, l.stop = context.WithCancel(ctx)
	l.renewer.Go(func() {
		for poll.Sleep(ctx, s.timing.renewLock) == nil && !l.lost.Load() {
			// A renewal is not cancelled, because it could then take effect after the release.
			_ = l.renew(context.WithoutCancel(ctx))
		}
	})
	return l, nil
}

func (l *lock) renew(ctx context.Context) error {
	s := l.storage
	err := s.call(ctx, func(ctx context.Context) error { return s.shared.Lock(ctx, l.name, s.node) })
	if errdefs.IsConflict(err) {
		l.lost.Store(true)
	}
	return err
}

// release unlocks, also after ctx has ended. If that fails, the lock expires.
func (l *lock) release(ctx context.Context) {
	l.stop()
	l.renewer.Wait()
	s := l.storage
	_ = s.call(context.WithoutCancel(ctx), func(ctx context.Context) error { return s.shared.Unlock(ctx, l.name, s.node) })
}

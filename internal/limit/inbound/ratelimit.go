package inbound

import (
	"context"
	"sync"

	"golang.org/x/time/rate"
)

// Rate is a rate limit: Each per second after a burst of Burst. The zero value has no limit.
type Rate struct {
	PerSecond float64
	Burst     int
}

// RateLimiter applies rate limits by client. The zero value is ready to use.
type RateLimiter struct {
	mu    sync.Mutex
	of    map[string]*rate.Limiter
	sweep int // size at which idle clients are removed from the map
}

// Wait waits until client may send n more messages, or until ctx ends. It delays instead of refusing, because
// a node may have much to send at once.
func (p *RateLimiter) Wait(ctx context.Context, client string, at Rate, n int) error {
	if at.PerSecond <= 0 {
		return nil
	}
	return p.limiter(client, at).WaitN(ctx, min(max(n, 1), at.Burst))
}

func (p *RateLimiter) limiter(client string, at Rate) *rate.Limiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.of[client]
	if l != nil {
		return l
	}
	if len(p.of) >= p.sweep {
		for w, l := range p.of {
			if l.Tokens() >= float64(l.Burst()) {
				delete(p.of, w) // a new limiter would be in the same state
			}
		}
		p.sweep = max(256, 2*len(p.of))
	}
	if p.of == nil {
		p.of = map[string]*rate.Limiter{}
	}
	l = rate.NewLimiter(rate.Limit(at.PerSecond), at.Burst)
	p.of[client] = l
	return l
}

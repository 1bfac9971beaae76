package inbound

import (
	"context"
	"sync"

	"golang.org/x/time/rate"
)

// Rate is a rate limit: PerSecond messages a second after a burst of Burst. The zero value has no limit.
type Rate struct {
	PerSecond float64
	Burst     int
}

// RateLimiter applies rate limits by client. The zero value is ready to use.
type RateLimiter struct {
	mu       sync.Mutex
	byClient map[string]*rate.Limiter
	sweepAt  int // size at which idle clients are removed from the map
}

// Wait waits until client may send n more messages, or until ctx ends. It delays instead of refusing, because
// a node may have much to send at once.
func (p *RateLimiter) Wait(ctx context.Context, client string, limit Rate, n int) error {
	if limit.PerSecond <= 0 {
		return nil
	}
	return p.limiter(client, limit).WaitN(ctx, min(max(n, 1), limit.Burst))
}

func (p *RateLimiter) limiter(client string, limit Rate) *rate.Limiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.byClient[client]
	if l != nil {
		return l
	}
	if len(p.byClient) >= p.sweepAt {
		for name, l := range p.byClient {
			if l.Tokens() >= float64(l.Burst()) {
				delete(p.byClient, name) // a new limiter would be in the same state
			}
		}
		p.sweepAt = max(256, 2*len(p.byClient))
	}
	if p.byClient == nil {
		p.byClient = map[string]*rate.Limiter{}
	}
	l = rate.NewLimiter(rate.Limit(limit.PerSecond), limit.Burst)
	p.byClient[client] = l
	return l
}

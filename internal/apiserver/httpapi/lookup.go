package httpapi

import (
	"context"
	"net/http/httptrace"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/errs"
)

// maxLookup limits the lookup of a registry's name for the digest of an image. Clients go on without the digest, so
// they should not wait for every attempt of the resolver. The resolver asks the second name server after five
// seconds, which is within the limit.
const maxLookup = 7 * time.Second

// withLookupLimit returns a context that ends if an HTTP request that uses it waits too long for name servers. The
// caller must call cancel.
func withLookupLimit(ctx context.Context, limit time.Duration) (_ context.Context, cancel func()) {
	ctx, end := context.WithCancelCause(ctx)
	var mu sync.Mutex
	var timers []*time.Timer // of the lookups in progress, the oldest first
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		DNSStart: func(lookup httptrace.DNSStartInfo) {
			mu.Lock()
			defer mu.Unlock()
			timers = append(timers, time.AfterFunc(limit, func() {
				end(errs.Unavailablef("lookup %s: no name server has answered within %v", lookup.Host, limit))
			}))
		},
		DNSDone: func(httptrace.DNSDoneInfo) {
			mu.Lock()
			defer mu.Unlock()
			if len(timers) > 0 {
				timers[0].Stop()
				timers = timers[1:]
			}
		},
	}), func() { end(nil) }
}

package agent

import (
	"context"
	"maps"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distribution/reference"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/statustext"
)

// slowPull is how long a pull runs before the task's status shows the pull's stage, and the interval of later updates.
const slowPull = 3 * time.Second

// pullStage follows what a pull waits for. It is safe for concurrent use.
type pullStage struct {
	ref      string
	lookup   atomic.Pointer[string] // the host name that is being resolved, or nil
	answered atomic.Bool            // the pull has reported progress
}

// trace returns a context whose HTTP requests report their lookups.
func (p *pullStage) trace(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		DNSStart: func(info httptrace.DNSStartInfo) { p.lookup.Store(&info.Host) },
		DNSDone:  func(httptrace.DNSDoneInfo) { p.lookup.Store(nil) },
	})
}

// String returns the text for the task's Err. It has no byte counts, because each change of Err is an event.
func (p *pullStage) String() string {
	if host := p.lookup.Load(); host != nil {
		return statustext.WaitsFor + "a name server to resolve " + *host
	}
	if !p.answered.Load() {
		return statustext.WaitsFor + "an answer from the registry of " + p.ref
	}
	return statustext.WaitsFor + "the pull of " + p.ref
}

// showStage shows the stage of a slow pull in the task's status, until the returned function is called.
func (r *stepRun) showStage(ctx context.Context, stage *pullStage) (stop func()) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(slowPull)
		defer tick.Stop()
		for shown := ""; ; {
			select {
			case <-tick.C:
				if text := stage.String(); text != shown {
					shown = text
					r.note(ctx, func(st *cluster.Status) { st.Err = text })
				}
			case <-done:
				if shown != "" {
					r.note(ctx, func(st *cluster.Status) { st.Err = "" })
				}
				return
			}
		}
	})
	return func() { close(done); wg.Wait() }
}

// pullFailures has the services whose latest task uses the node's local image because the pull has failed. Tasks that
// have no image at all are reported by managers instead.
type pullFailures struct {
	changed chan struct{} // capacity 1

	mu         sync.Mutex
	registries map[string]string // by ID of the service; guarded by mu
}

// add records that a pull for a service has failed.
func (p *pullFailures) add(service, ref string) {
	registry := "its registry"
	if named, err := reference.ParseNormalizedNamed(ref); err == nil {
		registry = reference.Domain(named)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.registries[service] = registry
	p.signal()
}

// reset forgets the failure of a service.
func (p *pullFailures) reset(service string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, known := p.registries[service]; known {
		delete(p.registries, service)
		p.signal()
	}
}

func (p *pullFailures) signal() {
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// list returns the registries by service.
func (p *pullFailures) list() map[string]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.registries)
}

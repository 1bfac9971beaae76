package agent

import (
	"context"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distribution/reference"

	"github.com/skep-dev/skep/internal/cluster"
)

// slowPull is how long a pull runs before its task says what it waits for, and how often that is updated.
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
		return cluster.WaitsFor + "a name server to resolve " + *host
	}
	if !p.answered.Load() {
		return cluster.WaitsFor + "an answer from the registry of " + p.ref
	}
	return cluster.WaitsFor + "the pull of " + p.ref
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

const (
	// manyPullFailures is how many tasks of a service must fail to pull in a row before it is a condition.
	manyPullFailures = 3
	// pullFailureAge is how long failures count after the last one. It is longer than pullStallTimeout and longestPause.
	pullFailureAge = 15 * time.Minute
)

// pullFailures counts the tasks in a row that could not pull an image, for each service.
type pullFailures struct {
	changed chan struct{} // capacity 1

	mu       sync.Mutex
	services map[string]failedPulls // by ID; guarded by mu
}

type failedPulls struct {
	count    int
	task     string // the last one
	registry string
	last     time.Time
}

// add records that a task could not pull an image.
func (p *pullFailures) add(t *cluster.WantedTask, ref string, now time.Time) {
	registry := "its registry"
	if named, err := reference.ParseNormalizedNamed(ref); err == nil {
		registry = reference.Domain(named)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if was := p.services[t.ServiceID]; was.task != t.ID {
		p.services[t.ServiceID] = failedPulls{count: was.count + 1, task: t.ID, registry: registry, last: now}
		p.signal()
	}
}

// reset forgets the failures of a service.
func (p *pullFailures) reset(service string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, known := p.services[service]; known {
		delete(p.services, service)
		p.signal()
	}
}

func (p *pullFailures) signal() {
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// check forgets old failures. It returns the registries of the services whose pulls keep failing, and a channel that
// fires when the next failures are old, or nil.
func (p *pullFailures) check(now time.Time) (failing map[string]string, again <-chan time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	failing, first := map[string]string{}, pullFailureAge
	for id, f := range p.services {
		left := pullFailureAge - now.Sub(f.last)
		if left <= 0 {
			delete(p.services, id)
			continue
		}
		if first = min(first, left); f.count >= manyPullFailures {
			failing[id] = f.registry
		}
	}
	if len(p.services) == 0 {
		return nil, nil
	}
	return failing, time.After(first)
}

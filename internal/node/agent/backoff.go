package agent

import (
	"fmt"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/node/image"
)

// The backoff after an image could not be stored. It doubles with each failure.
const (
	firstPause   = 15 * time.Second
	longestPause = 10 * time.Minute
	maxPauses    = 256 // number of images that are tracked
)

// pullBackoff tracks the images that did not fit on this host's disk. Such a pull fills the disk, and so would
// the next one. During the backoff, a task that needs the image fails at once, and can be scheduled on another
// node.
type pullBackoff struct {
	mu     sync.Mutex
	pauses map[string]pause // guarded by mu; by image
}

type pause struct {
	length time.Duration
	until  time.Time
	cause  error
}

// check returns an error if the image must not be pulled yet.
func (r *pullBackoff) check(ref string, now time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	p, known := r.pauses[ref]
	if !known || !now.Before(p.until) {
		return nil
	}
	return fmt.Errorf("it could not be stored here and is tried again after %s: %w", p.until.UTC().Format(time.TimeOnly), p.cause)
}

// record records the result of a pull.
func (r *pullBackoff) record(ref string, err error, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !image.IsDiskFull(err) {
		if err == nil {
			delete(r.pauses, ref)
		}
		return
	}
	// A full map starts over with this image only.
	if r.pauses == nil || len(r.pauses) >= maxPauses {
		r.pauses = map[string]pause{ref: r.pauses[ref]}
	}
	length := min(longestPause, max(firstPause, 2*r.pauses[ref].length))
	r.pauses[ref] = pause{length: length, until: now.Add(length), cause: err}
}

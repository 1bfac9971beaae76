package sim

import (
	"hash/fnv"
	"math/rand"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/ident"
)

// randomSource is a source of random numbers. Each goroutine has its own, so that its numbers do not depend on
// the scheduling and a run can be repeated with its seed.
type randomSource struct {
	mu  sync.Mutex // guards rng
	rng *rand.Rand
}

func newRandomSource(seed int64, name string) *randomSource {
	h := fnv.New64a()
	h.Write([]byte(name))
	return &randomSource{rng: rand.New(rand.NewSource(seed ^ int64(h.Sum64())))}
}

// NewID returns an id that depends on the seed.
func (d *randomSource) NewID() string {
	b := make([]byte, 16)
	d.mu.Lock()
	d.rng.Read(b)
	d.mu.Unlock()
	return ident.Base36(b, ident.Len)
}

// Random returns a time in [0, upTo).
func (d *randomSource) Random(upTo time.Duration) time.Duration {
	if upTo <= 0 {
		return 0
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Duration(d.rng.Int63n(int64(upTo)))
}

// Intn returns a number in [0, n).
func (d *randomSource) Intn(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.rng.Intn(n)
}

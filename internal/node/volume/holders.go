package volume

import (
	"maps"
	"slices"
	"sync"
)

// holderSet has the holders for which each volume is mounted. Its zero value is empty.
type holderSet struct {
	mu       sync.Mutex
	byVolume map[string]map[string]bool
}

// add records that holder uses a volume. The caller holds the volume's lock.
func (h *holderSet) add(name, holder string) {
	if holder == "" {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byVolume == nil {
		h.byVolume = map[string]map[string]bool{}
	}
	if h.byVolume[name] == nil {
		h.byVolume[name] = map[string]bool{}
	}
	h.byVolume[name][holder] = true
}

// remove undoes add, and reports whether the volume has no holder left.
func (h *holderSet) remove(name, holder string) (last bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.byVolume[name], holder)
	if last = len(h.byVolume[name]) == 0; last {
		delete(h.byVolume, name)
	}
	return last
}

func (h *holderSet) has(name, holder string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.byVolume[name][holder]
}

// of returns the holders of a volume, sorted.
func (h *holderSet) of(name string) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Sorted(maps.Keys(h.byVolume[name]))
}

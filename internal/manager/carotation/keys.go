package carotation

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Lifetime and number of the keys for encrypted networks. All nodes have a new key for a whole
// lifetime before any of them sends with it.
const (
	keyLife     = 12 * time.Hour
	generations = 3
)

// Rotate returns the cluster object with a new key for encrypted networks, or nil if the newest
// one is still valid, and the time of the next check. generateKey creates keys.
func Rotate(now time.Time, v store.View, generateKey func() []byte) (*cluster.Cluster, time.Time) {
	c := v.Cluster()
	if c == nil || !slices.ContainsFunc(v.Networks(), (*cluster.Network).Encrypted) {
		return nil, time.Time{}
	}
	var last cluster.DataKey
	if n := len(c.DataKeys); n > 0 {
		last = c.DataKeys[n-1]
		// A time in the future is from a wrong clock.
		if age := now.Sub(last.At); age >= 0 && age < keyLife {
			return nil, last.At.Add(keyLife)
		}
	}
	next := *c
	next.DataKeys = slices.Clone(c.DataKeys)
	if keysUnused(v, last.At.Add(keyLife)) {
		next.DataKeys = nil
	}
	for id := last.ID + 1; ; id++ {
		next.DataKeys = append(next.DataKeys, cluster.DataKey{ID: id, At: now, Key: generateKey()})
		if len(next.DataKeys) >= generations {
			break
		}
	}
	next.DataKeys = next.DataKeys[len(next.DataKeys)-generations:]
	return &next, now.Add(keyLife)
}

// keysUnused reports whether all encrypted networks were created after due, the time at which the last
// key expired. No network then uses the old keys, and removed nodes may know them, so all keys are
// replaced at once.
func keysUnused(v store.View, due time.Time) bool {
	return !slices.ContainsFunc(v.Networks(), func(n *cluster.Network) bool {
		return n.Encrypted() && !n.CreatedAt.After(due)
	})
}

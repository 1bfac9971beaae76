package carotation

import (
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// gossipStep is the duration of each step of a change of the gossip key. All nodes must learn the
// new keys within it.
const gossipStep = 20 * time.Second

// Gossip returns the cluster object with the next step of a change of the gossip key, or nil if
// none is due, and the time of the next check. currentKey returns the key in use. All nodes accept
// the next key before any of them uses it, and the old one until none uses it any more. Older
// versions support only one key and change it with the second step.
func Gossip(now time.Time, v store.View, currentKey func(*cluster.Cluster) []byte, generateKey func() []byte) (*cluster.Cluster, time.Time) {
	c := v.Cluster()
	if c == nil || c.Gossip.Idle() {
		return nil, time.Time{}
	}
	next := *c
	due := c.Gossip.At.Add(gossipStep)
	waits := now.Before(due) && !now.Before(c.Gossip.At) // a time in the future is from a wrong clock
	// The steps, from the last case up: announce the next key, then use it (g.Next), then drop the old one (g.Last).
	switch g := &next.Gossip; {
	case g.Next != nil && waits, g.Last != nil && waits:
		return nil, due
	case g.Next != nil:
		g.Last, next.GossipKey, g.Next = currentKey(c), g.Next, nil
	case g.Last != nil:
		g.Last = nil
	case len(currentKey(c)) == 0:
		return nil, time.Time{}
	default:
		g.Next, g.Stale = generateKey(), false
	}
	next.Gossip.At = now
	if next.Gossip.Idle() {
		next.Gossip = cluster.GossipChange{}
	}
	return &next, now.Add(gossipStep)
}

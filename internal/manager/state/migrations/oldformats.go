package migrations

import (
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// The formats that the releases 1.3 and 1.4 wrote.
const formatOf13, formatOf14 = 16, 17

// convertOldFormat raises the format of a release before 1.3 to that of 1.3. It runs first, since it stops the managers
// of such a release before they could apply other changes differently.
func convertOldFormat(v store.View) ([]store.Change, error) {
	if v.Format() >= formatOf13 {
		return nil, nil
	}

	c := *v.Cluster()
	if v.Format() == store.InitialFormat && len(c.RemovedNodes) > 0 {
		c.Gossip.Stale = true // 0.1 did not replace the key when it removed a node
	}
	c.Format = formatOf13
	changes := []store.Change{store.PutCluster(&c)}

	for _, old := range v.Nodes() {
		if old.Description != nil && old.SupportedFormat == 0 { // 0.1 did not record it
			n := *old
			n.SupportedFormat = store.InitialFormat
			changes = append(changes, store.Nodes.Update(&n))
		}
	}

	return changes, nil
}

package control

import (
	"fmt"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Remark is a problem of a node, and what users can do about it.
type Remark struct{ Text, Do string }

// Remarks returns problems of nodes that still work.
func (a *Nodes) Remarks() (all []Remark) {
	for _, n := range a.store.View().Nodes() {
		name := hostname(n)
		if n.Rival != "" {
			all = append(all, Remark{
				Text: fmt.Sprintf("node %s: another host, at %s, has its identity and is refused", name, n.Rival),
				Do:   "run 'skep swarm leave --force' on that host, then join it again",
			})
		}
		if !n.Down() && !n.TooOld() && n.ReadsBelow(store.Format) { // one that is too old is a problem
			all = append(all, Remark{
				Text: fmt.Sprintf("node %s runs skep %s, which works with %s only during an upgrade", name, cluster.PreviousRelease, cluster.CurrentRelease),
				Do:   "finish the upgrade with 'skep swarm upgrade'",
			})
		}
	}
	return all
}

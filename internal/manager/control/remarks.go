package control

import (
	"fmt"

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
		if n.Manager != nil && n.Description != nil && max(n.SupportedFormat, store.FormatFirst) < store.Format {
			all = append(all, Remark{
				Text: fmt.Sprintf("manager %s runs an older skep than this one, so the swarm does not use the features that it lacks", name),
				Do:   "upgrade it with 'skep swarm upgrade', or with 'skep install' on that host",
			})
		}
	}
	return all
}

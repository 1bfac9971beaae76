package gateways

import (
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// entryReport is the status of records and floating addresses for a version of the gateway's spec.
type entryReport struct {
	version uint64
	status  skepapi.EntryStatus
}

// Working returns the ids of the nodes whose gateways serve and pass their checks. It is for the leader's loops.
func (a *API) Working(v store.View) map[string]bool {
	g, now, working := v.Gateway(), time.Now(), map[string]bool{}
	if g == nil {
		return nil
	}
	isolated, failed := a.isolatedGateways(v, now), a.ring.failedChecks(v, now)
	for _, n := range v.Nodes() {
		if _, fails := failed[n.ID]; servingGateway(v, g, n) != nil && !fails && !isolated[n.ID] {
			working[n.ID] = true
		}
	}
	return working
}

// ReportEntry implements entry.Gateways.
func (a *API) ReportEntry(version uint64, status skepapi.EntryStatus) {
	if old := a.entry.Swap(&entryReport{version, status}); old == nil || !maps.Equal(old.status.Problems, status.Problems) {
		a.signal()
	}
}

func (a *API) entryStatus(v store.View) (status skepapi.EntryStatus) {
	if r, g := a.entry.Load(), v.Gateway(); r != nil && g != nil && r.version == g.SpecVersion {
		status = r.status
	} else {
		status.Pending = store.GatewaySettings(v).HasEntry()
	}
	if c := v.Cluster(); c != nil {
		status.Drill, status.RestoredAt = c.Drill, c.RestoredAt
	}
	return status
}

// Offline reports whether a node has lost the link or address that visitors use, while another manager's gateway works.
// A leader for which this holds hands over the leadership.
func (a *API) Offline(v store.View, node string) bool {
	if c, fails := a.ring.failedChecks(v, time.Now())[node]; !fails || c.Kind == feed.CheckPort { // a closed port is no lost link
		return false
	}
	working := a.Working(v)
	return slices.ContainsFunc(v.Nodes(), func(n *cluster.Node) bool { return n.Manager != nil && working[n.ID] })
}

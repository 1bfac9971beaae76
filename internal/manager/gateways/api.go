// Package gateways is the managers' part of the gateway: its status, the problems of routes, and the storage that
// all gateways share. Package control checks the services, and store.View.Routes compiles their labels.
package gateways

import (
	"context"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// API implements the calls about the gateway on one manager. An exported method asks the leader if necessary, and an
// unexported one does the work there. All are safe for concurrent use.
type API struct {
	// Tail returns the last lines of a task's log, or "". It may be nil, and is set before the first call.
	Tail func(ctx context.Context, task string) string
	// AskNode returns a node's answer to a request. It must be set before a site is checked.
	AskNode func(ctx context.Context, nodeID, kind string, req any) ([]byte, error)

	calls    *calls.Table
	raft     calls.Raft
	outages  outages
	requests requests
	ring     ring
	visits   visits
	entry    atomic.Pointer[entryReport]
	changed  chan struct{} // capacity 1
}

// New adds the calls about the gateway to the table of a manager.
func New(t *calls.Table, raft calls.Raft) *API {
	return calls.Add(t, func(t *calls.Table) *API {
		a := &API{calls: t, raft: raft, ring: ring{byNode: map[string]checkReport{}}, changed: make(chan struct{}, 1)}
		calls.Register(t, "gateway", calls.ReadsObserved, a.status)
		calls.Register(t, "gateway.ca", calls.Reads, a.authority)
		calls.Register(t, "gateway.retry", calls.Writes, a.retry)
		calls.Register(t, "gateway.purge", calls.Writes, a.purge)
		calls.Register(t, "gateway.read", calls.LeaderOnly, a.read)
		calls.Register(t, "gateway.write", calls.Writes, a.write)
		calls.Register(t, nodeapi.GatewayCalls+feed.CallChecks, calls.LeaderOnly, a.checks)
		a.registerBackends(t)
		a.registerRequests(t)
		a.registerCertificates(t)
		a.registerLogin(t)
		return a
	})
}

// none is an empty request or answer.
type none struct{}

package engine

import (
	"context"
	"slices"
	"sync"

	apinetwork "github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/endpoints"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/network"
)

// ConnectNetwork connects a container to another network: now if it runs, otherwise at its next
// start.
func (e *Engine) ConnectNetwork(ctx context.Context, ref, network string, settings *apinetwork.EndpointSettings) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	return c.locked(ctx, func() error { return c.connect(c.deps.detached(ctx), network, settings) })
}

func (c *Container) connect(ctx context.Context, ref string, settings *apinetwork.EndpointSettings) error {
	d, rec := c.deps, c.View()
	ep, err := d.endpoints.New(rec, ref, settings)
	if err != nil {
		return err
	}
	var joined *network.Endpoint
	if rec.State.Running() {
		connectCtx, done := c.forced.interruptible(ctx, d.ctx)
		defer done()
		// If the container has exited meanwhile, an error is ignored: only the record changes.
		if joined, err = d.endpoints.Connect(connectCtx, rec, ep); err != nil && !c.lastRun().hasExited() {
			return err
		}
	}
	ports := d.endpoints.Ports(c.ID)
	c.updateState(func(r *record.Record) {
		r.Endpoints = endpoints.Put(r.Endpoints, ep)
		if joined != nil && r.State.Running() { // otherwise it has exited, and its next start connects it
			endpoints.Fill(r, *joined)
			r.Sandbox.Ports = ports
		}
	})
	return nil
}

// DisconnectNetwork disconnects a container from a network.
func (e *Engine) DisconnectNetwork(ctx context.Context, ref, network string, force bool) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	return c.locked(ctx, func() error { return c.disconnect(c.deps.detached(ctx), network, force) })
}

func (c *Container) disconnect(ctx context.Context, ref string, force bool) error {
	d, rec := c.deps, c.View()
	ep, err := d.endpoints.Find(rec, ref)
	if err != nil {
		return err
	}
	if rec.State.Running() {
		// If the container has exited meanwhile, an error is ignored: only the record changes.
		if err := d.endpoints.Disconnect(ctx, rec, ep, force); err != nil && !c.lastRun().hasExited() {
			return err
		}
	}
	ports := d.endpoints.Ports(c.ID)
	c.updateState(func(r *record.Record) {
		r.Endpoints = slices.DeleteFunc(slices.Clone(r.Endpoints), func(o record.Endpoint) bool { return o.Network == ep.Network })
		if r.State.Running() {
			r.Sandbox.Ports = ports
		}
	})
	return nil
}

// RequestedMAC returns the MAC address that was requested for a container in its main network, or "". Inspect does not
// tell it from one that the daemon has chosen.
func (e *Engine) RequestedMAC(id string) string {
	c, err := e.find(id)
	if err != nil {
		return ""
	}
	if eps := c.View().Endpoints; len(eps) > 0 {
		return eps[0].MAC.String()
	}
	return ""
}

// joinNetworks connects the container to its networks before its start. It returns the path of the
// network namespace, or "".
func (c *Container) joinNetworks(ctx context.Context, rec *record.Record) (netns string, err error) {
	joinCtx, done := c.forced.interruptible(ctx, c.deps.ctx)
	defer done()
	netns, err = c.deps.endpoints.Join(joinCtx, rec)
	if cause := context.Cause(joinCtx); err != nil && cause != nil {
		err = cause
	}
	return netns, err
}

// forcedRemovals lets a removal by force interrupt an operation that holds the container's lock while it waits for
// another host or a plugin, such as for an address in a network of the swarm, or for a leader.
type forcedRemovals struct {
	mu        sync.Mutex
	waiting   int                     // removals that wait for the lock
	interrupt context.CancelCauseFunc // ends the context of interruptible; nil if there is none
}

var errForcedRemoval = errs.Conflictf("container is marked for removal and cannot be started")

// begin interrupts the current holder of the container's lock, and each later one until end is called.
func (f *forcedRemovals) begin() (end func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.waiting++
	if f.interrupt != nil {
		f.interrupt(errForcedRemoval)
	}
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.waiting--
	}
}

// interruptible returns a context for the lock's holder that ends with a removal by force, and with the
// engine. The cause says which.
func (f *forcedRemovals) interruptible(ctx, engineCtx context.Context) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(engineCtx, func() { cancel(errClosing) })
	f.mu.Lock()
	defer f.mu.Unlock()
	f.interrupt = cancel
	if f.waiting > 0 {
		cancel(errForcedRemoval)
	}
	return ctx, func() {
		stop()
		cancel(nil)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.interrupt = nil
	}
}

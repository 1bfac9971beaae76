package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
)

// kind says which managers can answer a call.
type kind struct {
	// Writes changes the state. The call is not repeated if the leader was lost before it
	// answered.
	Writes bool
	// Replicated reads only replicated state. Followers can answer it when they have everything
	// that the leader has.
	Replicated bool
	// StaleOK means that any manager can answer the call while there is no leader.
	StaleOK bool
}

// Kinds of calls.
var (
	writes        = kind{Writes: true}
	readsObserved = kind{StaleOK: true}                   // reads what the leader observes
	reads         = kind{StaleOK: true, Replicated: true} // reads what is in the log
	leaderOnly    = kind{}                                // needs the leader
)

// call is a call that managers forward to the leader.
type call struct {
	kind
	answer func(ctx context.Context, body []byte) ([]byte, error)
}

// register lists the calls that managers forward to the leader. Managers of different versions call
// each other, so a call keeps its name and the JSON of its request and its answer.
func (a *API) register() {
	m := a.manager
	method(m, "swarm", reads, a.swarmObject.get)
	method(m, "swarm.update", writes, a.swarmObject.update)
	method(m, "swarm.index", leaderOnly, m.index)
	method(m, "unlockkey", leaderOnly, a.swarmObject.unlockKey)
	method(m, "check", leaderOnly, a.check)

	method(m, "nodes", leaderOnly, a.nodes.list)
	method(m, "node", readsObserved, a.nodes.get)
	method(m, "node.update", writes, a.nodes.update)
	method(m, "node.remove", writes, a.nodes.remove)

	method(m, "services", readsObserved, a.services.list)
	method(m, "service", readsObserved, a.services.get)
	method(m, "service.create", writes, a.services.create)
	method(m, "service.update", writes, a.services.update)
	method(m, "service.remove", writes, a.services.remove)

	method(m, "service.pushed", writes, a.services.pushed)
	method(m, "service.scaling", reads, a.services.scaling)
	method(m, "jobs", readsObserved, a.jobs.list)

	method(m, "tasks", readsObserved, a.tasks.listJSON)
	method(m, "task", readsObserved, a.tasks.get)
	method(m, "task.steps", readsObserved, a.tasks.steps)
	method(m, "usage", leaderOnly, a.usage)
	method(m, "task.container", readsObserved, a.tasks.container)

	method(m, "networks", reads, a.networks.list)
	method(m, "network", reads, a.networks.get)
	method(m, "network.create", writes, a.networks.create)
	method(m, "network.remove", writes, a.networks.remove)

	method(m, "volumes", readsObserved, a.volumes.list)
	method(m, "volume", readsObserved, a.volumes.get)
	method(m, "volume.create", writes, a.volumes.create)
	method(m, "volume.update", writes, a.volumes.update)
	method(m, "volume.remove", writes, a.volumes.remove)

	method(m, "secrets", reads, a.secrets.list)
	method(m, "secret", reads, a.secrets.get)
	method(m, "secret.create", writes, a.secrets.create)
	method(m, "secret.update", writes, a.secrets.update)
	method(m, "secret.remove", writes, a.secrets.remove)

	method(m, "configs", reads, a.configs.list)
	method(m, "config", reads, a.configs.get)
	method(m, "config.create", writes, a.configs.create)
	method(m, "config.update", writes, a.configs.update)
	method(m, "config.remove", writes, a.configs.remove)

	method(m, "grants", reads, a.grants.list)
	method(m, "grant.put", writes, a.grants.put)
	method(m, "grant.remove", writes, a.grants.remove)
	method(m, "grant.password", writes, a.grants.setPassword)
	method(m, "oidc.set", writes, a.grants.setOIDC)
	method(m, "remote", reads, a.grants.remote)
	method(m, "remote.set", writes, a.grants.setRemote)

	method(m, "gateway", readsObserved, a.gateway.status)
	method(m, "gateway.ca", reads, a.gateway.authority)
	method(m, "gateway.retry", writes, a.gateway.retry)
	method(m, "gateway.purge", writes, a.gateway.purge)
	method(m, "gateway.read", leaderOnly, a.gateway.read)
	method(m, "gateway.write", writes, a.gateway.write)

	method(m, "audit", reads, a.audit.list)
	method(m, "audit.add", writes, a.audit.add)
}

// method registers f as a call.
func method[Req, Resp any](m *manager, name string, k kind, f func(context.Context, Req) (Resp, error)) {
	m.calls[name] = call{k, func(ctx context.Context, body []byte) ([]byte, error) {
		var req Req
		if err := json.Unmarshal(body, &req); err != nil {
			return nil, errs.Invalidf("%s: %v", name, err)
		}
		resp, err := f(ctx, req)
		if err != nil {
			return nil, err
		}
		if raw, is := any(resp).(json.RawMessage); is {
			return raw, nil
		}
		return json.Marshal(resp)
	}}
}

// Handle handles a call from another manager. It returns errs.ErrNotLeader if this manager does
// not lead.
func (m *manager) Handle(ctx context.Context, name string, body []byte) ([]byte, error) {
	c, known := m.calls[name]
	if !known {
		return nil, errs.NotImplementedf("unknown call %q: does this manager run an older version of skep?", name)
	}
	if len(body) > maxForwarded {
		return nil, errs.Invalidf("%s: a call of %d bytes is too long", name, len(body))
	}
	// A write needs no confirmation: its entry is only committed if this manager still leads.
	if !m.Raft.IsLeader() || !c.Writes && m.Raft.VerifyLeader(ctx) != nil {
		return nil, errs.ErrNotLeader
	}
	return c.answer(ctx, body)
}

// ask runs a call of this manager's clients here or on the leader, depending on its kind.
func ask[Req, Resp any](ctx context.Context, m *manager, name string, req Req, f func(context.Context, Req) (Resp, error)) (Resp, error) {
	k := m.calls[name].kind
	if m.Raft.IsLeader() && (k.Writes || m.Raft.VerifyLeader(ctx) == nil) {
		if resp, err := f(ctx, req); !errors.Is(err, errs.ErrNotLeader) {
			return resp, err
		}
	}
	var resp Resp
	var err error
	if k.Replicated {
		var follows bool
		if follows, err = m.follow(ctx, followWait); follows {
			return f(ctx, req)
		}
	}
	if !noLeader(err) { // otherwise there is no leader, and another attempt would take as long again
		resp, err = forward[Req, Resp](ctx, m, name, k.Writes, req)
	}
	if !k.StaleOK || !noLeader(err) {
		return resp, err
	}
	if err := m.Raft.Complete(); err != nil {
		return fromDisk[Req, Resp](ctx, m, name, req)
	}
	return f(ctx, req)
}

// noLeader reports whether err means that no leader could be reached.
func noLeader(err error) bool { return errdefs.IsUnavailable(err) || errdefs.IsDeadlineExceeded(err) }

// diskRead is how long the state from disk is used before it is read again. Without a leader it
// does not change.
const diskRead = 5 * time.Second

// onDisk caches the state with all entries in this manager's log.
type onDisk struct {
	ioLock keylock.Mutex // held while reading
	state  *manager
	until  time.Time
}

// fromDisk answers a read on a manager that has not heard from a leader since its start. Its store
// is as old as the last snapshot, but its log is newer.
func fromDisk[Req, Resp any](ctx context.Context, m *manager, name string, req Req) (resp Resp, err error) {
	if err := m.disk.ioLock.LockContext(ctx); err != nil {
		return resp, err
	}
	defer m.disk.ioLock.Unlock()
	if now := time.Now(); !now.Before(m.disk.until) {
		m.disk.state = nil
		state, err := m.Raft.OnDisk()
		if err != nil {
			return resp, err
		}
		st, err := state.Thaw()
		if err != nil {
			return resp, err
		}
		m.disk.state, m.disk.until = New(st, m.Raft, m.Forward, m.Log).manager, now.Add(diskRead)
	}
	body, err := json.Marshal(req)
	if err != nil {
		return resp, err
	}
	out, err := m.disk.state.calls[name].answer(ctx, body)
	if err != nil {
		return resp, err
	}
	return decode[Resp](name, out)
}

// decode decodes the answer of a call.
func decode[Resp any](name string, out []byte) (resp Resp, err error) {
	if raw, is := any(&resp).(*json.RawMessage); is {
		*raw = out
		return resp, nil
	}
	if err := json.Unmarshal(out, &resp); err != nil {
		return resp, fmt.Errorf("%s: the answer: %w", name, err)
	}
	return resp, nil
}

func forward[Req, Resp any](ctx context.Context, m *manager, name string, writes bool, req Req) (Resp, error) {
	var resp Resp
	body, err := json.Marshal(req)
	if err != nil {
		return resp, fmt.Errorf("%s: %w", name, err)
	}
	out, err := m.Forward.Forward(ctx, name, writes, body)
	if err != nil {
		return resp, err
	}
	return decode[Resp](name, out)
}

// Timeouts and intervals of followers.
const (
	followWait = 500 * time.Millisecond // to catch up with the leader, which can answer instead
	followLook = time.Millisecond       // doubles up to followRest
	followRest = 50 * time.Millisecond
)

// index returns the number of the leader's last entry.
func (m *manager) index(context.Context, none) (uint64, error) { return m.Store.View().Index(), nil }

// follow waits until this manager's store has everything that was confirmed before the call. It
// returns false after the timeout, and an error if no leader answers.
func (m *manager) follow(ctx context.Context, within time.Duration) (bool, error) {
	index, err := ask(ctx, m, "swarm.index", none{}, m.index)
	if err != nil {
		return false, err
	}
	end := time.Now().Add(within)
	for look := followLook; m.Store.View().Index() < index; look = min(2*look, followRest) {
		if time.Now().Add(look).After(end) {
			return false, nil
		}
		select {
		case <-time.After(look):
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	return true, nil
}

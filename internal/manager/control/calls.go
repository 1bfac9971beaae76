package control

import (
	"context"

	"github.com/skep-dev/skep/internal/manager/calls"
)

// Kinds of calls.
var (
	writes        = calls.Writes
	readsObserved = calls.ReadsObserved
	reads         = calls.Reads
	leaderOnly    = calls.LeaderOnly
)

// register lists the calls that managers forward to the leader. Managers of different versions call
// each other, so a call keeps its name and the JSON of its request and its answer.
func (a *API) register() {
	m := a.manager
	method(m, "swarm", reads, a.swarmObject.get)
	method(m, "swarm.update", writes, a.swarmObject.update)
	method(m, "unlockkey", leaderOnly, a.swarmObject.unlockKey)
	method(m, "check", leaderOnly, a.check)

	method(m, "nodes", readsObserved, a.nodes.list)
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

}

// method registers f as a call.
func method[Req, Resp any](m *manager, name string, k calls.Kind, f func(context.Context, Req) (Resp, error)) {
	calls.Register(m.Calls, name, k, f)
}

// ask runs a call of this manager's clients here or on the leader, depending on its kind.
func ask[Req, Resp any](ctx context.Context, m *manager, name string, req Req, f func(context.Context, Req) (Resp, error)) (Resp, error) {
	return calls.Ask(ctx, m.Calls, name, req, f)
}

// Handle handles a call from another manager; see calls.Table.Handle.
func (m *manager) Handle(ctx context.Context, name string, body []byte) ([]byte, error) {
	return m.Calls.Handle(ctx, name, body)
}

package control

import "github.com/skep-dev/skep/internal/manager/state/calls"

// register lists the calls that managers forward to the leader. Managers of different versions call
// each other, so a call keeps its name and the JSON of its request and its answer.
func (a *API) register() {
	t := a.Calls
	calls.Register(t, "swarm", calls.Reads, a.Swarm.get)
	calls.Register(t, "swarm.update", calls.Writes, a.Swarm.update)
	calls.Register(t, "unlockkey", calls.LeaderOnly, a.Swarm.unlockKey)
	calls.Register(t, "check", calls.LeaderOnly, a.Proposals.check)

	calls.Register(t, "nodes", calls.ReadsObserved, a.Nodes.list)
	calls.Register(t, "node", calls.ReadsObserved, a.Nodes.get)
	calls.Register(t, "node.update", calls.Writes, a.Nodes.update)
	calls.Register(t, "node.remove", calls.Writes, a.Nodes.remove)

	calls.Register(t, "services", calls.ReadsObserved, a.Services.list)
	calls.Register(t, "service", calls.ReadsObserved, a.Services.get)
	calls.Register(t, "service.create", calls.Writes, a.Services.create)
	calls.Register(t, "service.update", calls.Writes, a.Services.update)
	calls.Register(t, "service.remove", calls.Writes, a.Services.remove)

	calls.Register(t, "service.run", calls.Writes, a.Services.run)
	calls.Register(t, "service.renew", calls.Writes, a.Services.renew)
	calls.Register(t, "service.pushed", calls.Writes, a.Services.pushed)
	calls.Register(t, "service.scaling", calls.Reads, a.Services.scaling)
	calls.Register(t, "jobs", calls.ReadsObserved, a.Jobs.list)

	calls.Register(t, "tasks", calls.ReadsObserved, a.Tasks.listJSON)
	calls.Register(t, "task", calls.ReadsObserved, a.Tasks.get)
	calls.Register(t, "task.steps", calls.ReadsObserved, a.Tasks.steps)
	calls.Register(t, "usage", calls.LeaderOnly, a.Usage.get)
	calls.Register(t, "task.container", calls.ReadsObserved, a.Tasks.container)

	calls.Register(t, "networks", calls.Reads, a.Networks.list)
	calls.Register(t, "network", calls.Reads, a.Networks.get)
	calls.Register(t, "network.create", calls.Writes, a.Networks.create)
	calls.Register(t, "network.remove", calls.Writes, a.Networks.remove)
	calls.Register(t, "ingress", calls.LeaderOnly, a.Swarm.ingress)
	calls.Register(t, "ingress.renumber", calls.Writes, a.Swarm.renumberIngress)

	calls.Register(t, "volumes", calls.ReadsObserved, a.Volumes.list)
	calls.Register(t, "volume", calls.ReadsObserved, a.Volumes.get)
	calls.Register(t, "volume.create", calls.Writes, a.Volumes.create)
	calls.Register(t, "volume.update", calls.Writes, a.Volumes.update)
	calls.Register(t, "volume.remove", calls.Writes, a.Volumes.remove)

	calls.Register(t, "secrets", calls.Reads, a.Secrets.list)
	calls.Register(t, "secret", calls.Reads, a.Secrets.get)
	calls.Register(t, "secret.create", calls.Writes, a.Secrets.create)
	calls.Register(t, "secret.update", calls.Writes, a.Secrets.update)
	calls.Register(t, "secret.remove", calls.Writes, a.Secrets.remove)

	calls.Register(t, "configs", calls.Reads, a.Configs.list)
	calls.Register(t, "config", calls.Reads, a.Configs.get)
	calls.Register(t, "config.create", calls.Writes, a.Configs.create)
	calls.Register(t, "config.update", calls.Writes, a.Configs.update)
	calls.Register(t, "config.remove", calls.Writes, a.Configs.remove)
}

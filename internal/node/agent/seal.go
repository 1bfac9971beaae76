package agent

import (
	"slices"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Sealed keeps the seals for the other parts of the node; sealed.Stacks implements it.
type Sealed interface {
	Apply(complete bool, items []nodeapi.Item)
	Seals() cluster.Seals
	Boundary(stack string) (*cluster.Seal, *nodeapi.Border)
}

// applySeals stores the seals among items.
func (a *Agent) applySeals(complete bool, items []nodeapi.Item) {
	if a.cfg.Sealed != nil { // first, since a task starts as soon as the agent has its seal
		a.cfg.Sealed.Apply(complete, items)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if complete {
		a.seals = nil
	}
	a.seals = nodeapi.ApplySeals(a.seals, items)
}

// maxSealedPayloads limits the secrets and configs of a sealed stack's tasks on a node, with those that have ended. They
// are in memory, outside of its cgroup.
const maxSealedPayloads = 128 << 20

// payloadCharge is what the secrets and configs of a task take of maxSealedPayloads.
type payloadCharge struct {
	stack string
	bytes int
}

// chargePayloads records the payloads of a sealed task, or returns an error if its stack has no room for them.
func (a *Agent) chargePayloads(t *nodeapi.WantedTask, files []payload, variables []byte) error {
	if t.Seal == "" {
		return nil
	}
	own, others := len(variables), 0
	for _, f := range files {
		own += len(f.data)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for id, c := range a.charges {
		if id != t.ID && c.stack == t.Seal {
			others += c.bytes
		}
	}
	if own+others > maxSealedPayloads {
		return errs.Conflictf("the tasks of the sealed stack %s may have %d MiB of secrets and configs on a node", t.Seal, maxSealedPayloads>>20)
	}
	a.charges[t.ID] = payloadCharge{t.Seal, own}
	return nil
}

// sealing returns the checks of the seals for the task.
func (r *stepRun) sealing() confine.Sealing {
	r.a.mu.Lock()
	defer r.a.mu.Unlock()
	return confine.Sealing{Stack: r.task.Seal, Seals: r.a.seals}
}

// imageRights returns where the node may connect to pull the image of a sealed task.
func (r *stepRun) imageRights() nodeapi.ImageRights {
	rights := nodeapi.ImageRights{Stack: r.task.Seal}
	if r.a.cfg.Sealed == nil {
		return rights
	}
	if s, border := r.a.cfg.Sealed.Boundary(r.task.Seal); s != nil && border != nil {
		rights.Registries, rights.Nodes = s.Registries, border.Nodes
	}
	return rights
}

// seal checks the request for a task's container against the seals, and puts the container of a sealed task into its stack.
func seal(t *nodeapi.WantedTask, req *engine.CreateRequest, nets map[string]*nodeapi.WantedNetwork, s confine.Sealing) error {
	own := s.Seals[s.Stack]
	if s.Stack != "" && own == nil {
		return errs.Unavailablef("the seal of the stack %s is not known to this node yet", s.Stack)
	}
	var networks []*nodeapi.WantedNetwork
	for _, at := range t.Networks {
		networks = append(networks, nets[at.NetworkID])
	}
	if err := s.CheckContainer(t.Spec, &req.Request, networks); err != nil {
		return err
	}
	if req.Origin.Sealing = s; own == nil {
		return nil
	}
	host := req.Request.HostConfig
	host.CapDrop = append(slices.Clone(host.CapDrop), "NET_RAW") // a packet socket would bypass the rules of its namespace
	host.NanoCPUs = min(host.NanoCPUs, own.NanoCPUs)             // cgroup v1 refuses a quota above that of the parent
	req.Request.Labels[cluster.LabelStack], req.Request.Labels[confine.LabelSeal] = s.Stack, s.Stack
	return nil
}

// checkSealed returns an error if the container of a sealed task was created before the seal.
func (r *stepRun) checkSealed(c Container) error {
	if r.task.Seal != "" && c.Labels[confine.LabelSeal] != r.task.Seal {
		return errs.Conflictf("its container was created before the stack %s was sealed", r.task.Seal)
	}
	return nil
}

// outOfSealedMemory returns the message for a container of a sealed stack that the OOM killer has killed, or "". The
// kernel does not say which of the limits was reached.
func (r *stepRun) outOfSealedMemory(c Container) string {
	s := r.sealing().Seals[c.Labels[confine.LabelSeal]]
	if s == nil || !c.OOM || c.ExitCode == 0 || c.Err != "" {
		return ""
	}
	ofStack := "its sealed stack needed more than " + units.BytesSize(float64(s.Memory)) + " on this node"
	if c.MemoryLimit > 0 {
		return outOfMemory(c.MemoryLimit) + ", or " + ofStack
	}
	return "out of memory: " + ofStack
}

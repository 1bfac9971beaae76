package agent

import (
	"slices"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

// Sealed keeps the seals for the other parts of the node; sealed.Stacks implements it.
type Sealed interface {
	Apply(complete bool, items []cluster.Item)
	Seals() cluster.Seals
}

// applySeals stores the seals among items.
func (a *Agent) applySeals(complete bool, items []cluster.Item) {
	if a.cfg.Sealed != nil { // first, since a task starts as soon as the agent has its seal
		a.cfg.Sealed.Apply(complete, items)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if complete {
		a.seals = nil
	}
	a.seals = a.seals.With(items)
}

// sealing returns the checks of the seals for the task.
func (r *stepRun) sealing() confine.Sealing {
	r.a.mu.Lock()
	defer r.a.mu.Unlock()
	return confine.Sealing{Stack: r.task.Seal, Seals: r.a.seals}
}

// seal checks the request for a task's container against the seals, and puts the container of a sealed task into its stack.
func seal(t *cluster.WantedTask, req *engine.CreateRequest, nets map[string]*cluster.WantedNetwork, s confine.Sealing) error {
	own := s.Seals[s.Stack]
	if s.Stack != "" && own == nil {
		return errs.Unavailablef("the seal of the stack %s is not known to this node yet", s.Stack)
	}
	var networks []*cluster.WantedNetwork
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

package seal

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// The objects that a sealed stack may have. They are in the memory of every manager.
const (
	maxServices = 100 // with one-off commands
	maxTasks    = 500
	maxNetworks = 20
	maxPayloads = 500 // secrets, configs and revisions
	maxVolumes  = 500
	maxMounts   = 100      // of a service
	maxBytes    = 32 << 20 // of payloads and specs
)

// usage is what a sealed stack has.
type usage struct {
	services, networks, payloads, volumes, bytes int
	tasks, memory, nanoCPUs                      float64   // cannot overflow
	newVolumes                                   []subject // the services with a volume that does not exist yet
}

// countService adds a service to the usage of its stack, with the most tasks that it can get without a user's write. The
// job of a hook does not count, so that no limit keeps an update from ending.
func (a *audit) countService(s *cluster.Service) {
	u := a.usage[s.Spec.Labels[cluster.LabelStack]]
	if record := a.v.SealedStackOf(s); record != nil && s.OneOff() {
		u = a.usage[record.Name]
	}
	if u == nil {
		return
	}
	var tasks, memory, nanoCPUs float64
	for _, spec := range activeSpecs(s) {
		all, atOnce := uint64(len(a.v.Nodes())), uint64(len(a.v.Nodes()))
		if m := spec.Mode.Replicated; m != nil {
			all = max(*cmp.Or(m.Replicas, new(uint64(1))), labels.Parse(spec.Labels).Scale.Highest)
			atOnce = all
		} else if m := spec.Mode.ReplicatedJob; m != nil {
			atOnce = *cmp.Or(m.MaxConcurrent, new(uint64(1)))
			all = max(atOnce, *cmp.Or(m.TotalCompletions, &atOnce))
		}
		r := cluster.ReservationsOf(spec)
		tasks = max(tasks, float64(all))
		memory, nanoCPUs = max(memory, float64(atOnce)*float64(r.MemoryBytes)), max(nanoCPUs, float64(atOnce)*float64(r.NanoCPUs))
	}
	written, _ := s.Written()
	u.services, u.bytes = u.services+1, u.bytes+sizeOf(written)
	u.tasks, u.memory, u.nanoCPUs = u.tasks+tasks, u.memory+memory, u.nanoCPUs+nanoCPUs
}

func sizeOf(v any) int {
	text, _ := json.Marshal(v) // it was decoded from JSON
	return len(text)
}

func (a *audit) limits() {
	for _, stack := range slices.Sorted(maps.Keys(a.seals)) {
		s, u, seal := subject{a, "the stack", stack}, a.usage[stack], a.seals[stack]
		count := func(n, limit float64, what string) {
			if n > limit {
				s.refuse(Limits, "would have %.0f %s, and may have %.0f", n, what, limit)
			}
		}
		count(float64(u.services), maxServices, "services and one-off commands")
		count(u.tasks, maxTasks, "tasks")
		count(float64(u.networks), maxNetworks, "networks")
		count(float64(u.payloads), maxPayloads, "secrets, configs and revisions")
		count(float64(u.bytes), maxBytes, "bytes in secrets, configs, revisions and specs")
		if u.memory > float64(seal.Memory) {
			s.refuse(Limits, "would reserve %s of memory, and may have %s: reserve less, or have an admin raise --memory of its seal",
				units.BytesSize(u.memory), units.BytesSize(float64(seal.Memory)))
		}
		if u.nanoCPUs > float64(seal.NanoCPUs) {
			s.refuse(Limits, "would reserve %g CPUs, and may have %g: reserve less, or have an admin raise --cpus of its seal",
				u.nanoCPUs/1e9, float64(seal.NanoCPUs)/1e9)
		}
		if u.volumes >= maxVolumes {
			for _, service := range u.newVolumes {
				service.refuse(Limits, "needs a new volume, and the stack may have %d", maxVolumes)
			}
		}
	}
}

package seal

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/template"
)

// The objects that a sealed stack may have. They are in the memory of every manager.
const (
	maxServices = 100 // with one-off commands
	maxTasks    = 500
	maxNetworks = 20
	maxPayloads = 500 // secrets, configs and revisions
	maxMounts   = 100 // with secrets and configs, of a service
	// maxGiven limits the secrets and configs of all tasks together. Nodes keep a copy for each task in memory, outside of
	// the stack's cgroup.
	maxGiven = 64 << 20
	maxBytes = 32 << 20 // of payloads and specs
)

// usage is what a sealed stack has.
type usage struct {
	services, networks, payloads, bytes int
	tasks, memory, nanoCPUs, given      float64 // cannot overflow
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
	var tasks, memory, nanoCPUs, given float64
	for _, spec := range activeSpecs(s) {
		all, atOnce := uint64(len(a.v.Nodes())), uint64(len(a.v.Nodes()))
		if m := spec.Mode.Replicated; m != nil {
			all = max(*cmp.Or(m.Replicas, new(uint64(1))), labels.Parse(spec.Labels).Scale.Highest, cmp.Or(slot.ScheduleIn(spec), &slot.Schedule{}).Replicas)
			atOnce = all
		} else if m := spec.Mode.ReplicatedJob; m != nil {
			atOnce = *cmp.Or(m.MaxConcurrent, new(uint64(1)))
			all = max(atOnce, *cmp.Or(m.TotalCompletions, &atOnce))
		}
		if spec.Labels[labels.HookPre]+spec.Labels[labels.HookPost] != "" || slot.ScheduleIn(spec) != nil {
			atOnce = max(atOnce, 1) // it runs also without replicas
		}
		r := cluster.ReservationsOf(spec)
		tasks, given = max(tasks, float64(all)), max(given, float64(atOnce)*float64(a.givenBytes(spec)))
		memory, nanoCPUs = max(memory, float64(atOnce)*float64(r.MemoryBytes)), max(nanoCPUs, float64(atOnce)*float64(r.NanoCPUs))
	}
	written, _ := s.Written()
	u.services, u.bytes, u.given = u.services+1, u.bytes+sizeOf(written), u.given+given
	u.tasks, u.memory, u.nanoCPUs = u.tasks+tasks, u.memory+memory, u.nanoCPUs+nanoCPUs
}

// givenBytes returns the most that the secrets and configs of a task can have.
func (a *audit) givenBytes(spec *swarm.ServiceSpec) (n int) {
	add := func(data []byte, templating *swarm.Driver) {
		if n += len(data); templating != nil {
			n += template.MaxResult
		}
	}
	c := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	for _, ref := range c.Secrets {
		if o := store.Secrets.Get(a.v, cmp.Or(ref, &swarm.SecretReference{}).SecretID); o != nil {
			add(o.Spec.Data, o.Spec.Templating)
		}
	}
	for _, ref := range c.Configs {
		if o := store.Configs.Get(a.v, cmp.Or(ref, &swarm.ConfigReference{}).ConfigID); o != nil {
			add(o.Spec.Data, o.Spec.Templating)
		}
	}
	return n
}

func sizeOf(v any) int {
	text, _ := json.Marshal(v) // it was decoded from JSON
	return len(text)
}

func (a *audit) limits() {
	for _, stack := range slices.Sorted(maps.Keys(a.seals)) {
		u, seal := a.usage[stack], a.seals[stack]
		check := func(n, limit float64, show func(float64) string, what, advice string) {
			if n > limit {
				reason := fmt.Sprintf("would have %s %s, and may have %s%s", show(n), what, show(limit), advice)
				a.found = append(a.found, Violation{Stack: stack, Rule: Limits, Object: "the stack", Reason: reason, limit: what, excess: n - limit})
			}
		}
		number := func(n float64) string { return strconv.FormatFloat(n, 'f', -1, 64) }
		check(float64(u.services), maxServices, number, "services and one-off commands", "")
		check(u.tasks, maxTasks, number, "tasks", "")
		check(float64(u.networks), maxNetworks, number, "networks", "")
		check(float64(u.payloads), maxPayloads, number, "secrets, configs and revisions", "")
		check(float64(u.bytes), maxBytes, units.BytesSize, "in secrets, configs, revisions and specs", "")
		check(u.given, maxGiven, units.BytesSize, "of secrets and configs in its tasks", "")
		check(u.memory, float64(seal.Memory), units.BytesSize, "of memory reserved", ": reserve less, or have an admin raise --memory of its seal")
		check(u.nanoCPUs/1e9, float64(seal.NanoCPUs)/1e9, number, "CPUs reserved", ": reserve less, or have an admin raise --cpus of its seal")
	}
}

// Default returns a seal that leaves a quarter of the smallest node to others.
func Default(v store.View) *cluster.Seal {
	var memory, cpus []int64
	for _, n := range v.Nodes() {
		if d := n.Description; d != nil && d.Resources.MemoryBytes > 0 && d.Resources.NanoCPUs > 0 {
			memory, cpus = append(memory, d.Resources.MemoryBytes), append(cpus, d.Resources.NanoCPUs)
		}
	}
	if len(memory) == 0 {
		return &cluster.Seal{}
	}
	const mebibyte = 1 << 20
	return &cluster.Seal{Memory: slices.Min(memory) / 4 * 3 / mebibyte * mebibyte, NanoCPUs: slices.Min(cpus) / 4 * 3}
}

package slot

import (
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// DataView is the part of store.View that the rules about volumes need.
type DataView interface {
	Cluster() *cluster.Cluster
	Node(id string) *cluster.Node
	Service(id string) *cluster.Service
	SpecOf(serviceID string, version uint64) *cluster.ServiceSpecVersion
	TasksOn(nodeID string) []*cluster.Task
	TasksAt(serviceID string, place cluster.SlotKey) []*cluster.Task
	ServiceByName(name string) *cluster.Service
	LocalVolume(name string) *cluster.LocalVolume
	ReplicaVolumes(service string) []*cluster.LocalVolume
	StackOf(s *cluster.Service) *cluster.Stack
	Target(name string) *cluster.BackupTarget
}

// Use is a volume of a task, with its data on a node's disk.
type Use struct {
	Name   string
	Volume *cluster.LocalVolume // nil if no node has it yet
	Target string
	Writes bool
	// Own means that no other replica of the service has a volume of this name.
	Own bool
	// Keep means that the task runs only where the volume is.
	Keep bool
	// Follows means that Keep is set only because another service has made the volume a kept one.
	Follows bool
	// Copy means that the volume has shipped files that tasks have written to. Tasks share it unless it has a database.
	Copy bool
}

// HasVolumes reports whether the spec of a service has named volumes or copies of shipped files.
func HasVolumes(s *cluster.Service) bool {
	return len(cluster.NamedVolumes(s.Spec)) > 0 || HasCopies(s)
}

// HasCopies reports whether the tasks of a service have copies of shipped files.
func HasCopies(s *cluster.Service) bool { return len(cluster.Copies(s.Spec)) > 0 }

// WithReplicaVolumes returns services, and the other services whose replicas have volumes without a name in the spec.
func WithReplicaVolumes(v DataView, services []*cluster.Service) []*cluster.Service {
	services = slices.Clip(services)
	for _, o := range v.ReplicaVolumes("") {
		if s := v.ServiceByName(o.Replica.Service); s != nil && !slices.Contains(services, s) {
			services = append(services, s)
		}
	}
	return services
}

// Uses returns the volumes of a task, the named ones first. A name that depends on the node is left out until the task
// has one.
func Uses(v DataView, t *cluster.Task) []Use {
	s, version := v.Service(t.ServiceID), v.SpecOf(t.ServiceID, t.SpecVersion)
	if s == nil || version == nil {
		return nil
	}
	return uses(v, s, version.Spec, t)
}

// FirstUses returns the volumes that the first replica of a service has with its current spec. The service need not be in
// the store.
func FirstUses(v DataView, s *cluster.Service) []Use {
	t := &cluster.Task{ServiceID: s.ID, Slot: 1, Iteration: s.JobIteration}
	if s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil {
		t.Slot = 0
	}
	return uses(v, s, s.Spec, t)
}

// UsesAt is FirstUses for the replica in a slot.
func UsesAt(v DataView, s *cluster.Service, slot int) []Use {
	return uses(v, s, s.Spec, &cluster.Task{ServiceID: s.ID, Slot: slot, Iteration: s.JobIteration})
}

func uses(v DataView, s *cluster.Service, spec *swarm.ServiceSpec, t *cluster.Task) (all []Use) {
	o := s.Options()
	alone := single(s, o)
	if s.HookOf != nil { // a command must not turn a volume that the replicas share into a kept one
		if of := v.Service(s.HookOf.Service); of != nil {
			alone = single(of, of.Options()) && of.Spec.Mode.Global == nil && of.Spec.Mode.GlobalJob == nil
		}
	}
	add := func(u Use, portable bool) {
		// The service's label decides. Without it, skep.one-node, the default and the volume do.
		if o.KeepData != nil {
			u.Keep = *o.KeepData && portable
		} else if u.Keep = u.Keep && (InGroup(s) || defaultOf(v, s).covers(u, alone)); !u.Keep && portable && u.Volume != nil && u.Volume.Kept {
			u.Keep, u.Follows = true, u.Volume.Service != s.Spec.Name
		}
		if i := slices.IndexFunc(all, func(x Use) bool { return x.Name == u.Name }); i >= 0 {
			all[i].Writes = all[i].Writes || u.Writes
		} else {
			all = append(all, u)
		}
	}
	for _, m := range cluster.NamedVolumes(spec) {
		u := Use{Name: cluster.VolumeName(m.Source, s, t, v.Node(t.NodeID)), Target: path.Clean(m.Target), Writes: !m.ReadOnly}
		if u.Volume = v.LocalVolume(u.Name); u.Name == "" || u.Volume.External() && !u.Volume.Missing() {
			continue
		}
		// A volume can follow its task if the task has a slot and the name does not depend on the node.
		portable, nextSlot := t.Slot > 0 && cluster.VolumeName(m.Source, s, t, nil) == u.Name, *t
		nextSlot.Slot++
		u.Own = portable && (alone || cluster.VolumeName(m.Source, s, &nextSlot, nil) != u.Name)
		u.Keep = u.Own
		add(u, portable)
	}
	named := all
	for _, volume := range replicaVolumes(v, s, spec, t) {
		u := Use{Name: volume.Name, Volume: volume, Target: volume.Replica.Target, Writes: true, Own: t.Slot > 0}
		u.Keep = keepsData(v, s, t, named) || u.Own && !cluster.Job(spec) && defaultOf(v, s).coversDatabase(volume, alone)
		add(u, u.Own)
	}
	return withCopies(v, s, spec, t, alone, all)
}

// withCopies adds the written copies of a task to its other volumes, which are in all; alone means that the service has a
// single replica. A copy does not tie the task to a node if its other data is elsewhere.
func withCopies(v DataView, s *cluster.Service, spec *swarm.ServiceSpec, t *cluster.Task, alone bool, all []Use) []Use {
	for _, m := range cluster.Copies(spec) {
		o := v.LocalVolume(m.Source)
		if o == nil || s.HookOf == nil && !ownsReplicaVolume(s, o) {
			continue
		} else if i := slices.IndexFunc(all, func(x Use) bool { return x.Name == o.Name }); i >= 0 {
			all[i].Writes = all[i].Writes || !m.ReadOnly
			continue
		}
		// The function Home calls Uses, so calling it here would recurse.
		home := func(o *cluster.LocalVolume) string {
			if o.Home == "" && len(o.Copies) == 1 {
				return o.Copies[0].NodeID
			}
			return o.Home
		}
		elsewhere := func(x Use) bool {
			return x.Keep && x.Volume != nil && home(x.Volume) != "" && home(x.Volume) != home(o)
		}
		u := Use{Name: o.Name, Volume: o, Target: path.Clean(m.Target), Writes: !m.ReadOnly, Copy: true}
		u.Keep = t.Slot > 0 && !KeepsNothing(s) && !o.Diverged && (home(o) != "" || o.Awaited) && !slices.ContainsFunc(all, elsewhere)
		u.Own, u.Follows = u.Keep && alone && o.Database() != "", u.Keep && o.Service != "" && o.Service != s.Spec.Name
		all = append(all, u)
	}
	return all
}

// KeepsData reports whether the anonymous volumes and the directories of a task are kept.
func KeepsData(v DataView, t *cluster.Task) bool {
	s := v.Service(t.ServiceID)
	return s != nil && keepsData(v, s, t, Uses(v, t))
}

func keepsData(v DataView, s *cluster.Service, t *cluster.Task, uses []Use) bool {
	switch o := s.Options(); {
	case t.Slot == 0 || s.HookOf != nil:
		return false
	case o.KeepData != nil:
		return *o.KeepData
	default:
		return !cluster.Job(s.Spec) &&
			(slices.ContainsFunc(uses, func(u Use) bool { return u.Own && u.Keep }) || single(s, o) && defaultOf(v, s) >= keepAll)
	}
}

// MayKeepData reports whether a label or the default makes KeepsData true for its replicas.
func MayKeepData(v DataView, s *cluster.Service) bool {
	return keepsData(v, s, &cluster.Task{Slot: 1}, nil)
}

// single reports whether a service has at most one replica.
func single(s *cluster.Service, o *labels.Options) bool {
	var replicas *uint64
	if r := s.Spec.Mode.Replicated; r != nil {
		replicas = r.Replicas
	} else if j := s.Spec.Mode.ReplicatedJob; j != nil {
		replicas = j.MaxConcurrent
	}
	return (replicas == nil || *replicas <= 1) && o.Scale.Highest <= 1
}

func keeps(o *labels.Options) bool { return o.KeepData != nil && *o.KeepData }

// KeepsNothing reports whether a service has the label skep.keep-data=false. s may be nil.
func KeepsNothing(s *cluster.Service) bool {
	return s != nil && s.Options().KeepData != nil && !*s.Options().KeepData
}

// UsesAny reports whether a task has one of the volumes.
func UsesAny(v DataView, t *cluster.Task, names ...string) bool {
	return slices.ContainsFunc(Uses(v, t), func(u Use) bool { return slices.Contains(names, u.Name) })
}

// Volumes returns "volume A" or "volumes A, B".
func Volumes(names []string) string {
	if len(names) == 1 {
		return "volume " + names[0]
	}
	return "volumes " + strings.Join(names, ", ")
}

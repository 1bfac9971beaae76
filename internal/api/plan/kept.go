package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// defaultBackup is the schedule of a service that gets a kept path, unless it or its stack has another.
const defaultBackup = "0 3 * * *"

// keepPaths gives the services the volumes of cluster.StackSettings.Kept.
func (s *settings) keepPaths() {
	var specs []*swarm.ServiceSpec
	for i := range s.stack.Services {
		specs = append(specs, &s.stack.Services[i].Spec)
	}

	KeepPaths(specs, s.have.Record)
}

// KeepPaths gives specs the kept paths of a stack's record, which may be nil. It replaces the maps and lists that it changes,
// and returns the names of the services that it has changed.
func KeepPaths(specs []*swarm.ServiceSpec, record *cluster.Stack) (changed []string) {
	if record == nil || len(record.Settings.Kept) == 0 {
		return nil
	}

	sites := NewSites(specs)
	for _, kept := range record.Settings.Kept {
		at := slices.Index(sites.services, sites.find(kept.ServiceRef))
		if at < 0 {
			continue
		}

		owner := specs[at]
		for _, spec := range specs {
			getsIt := spec == owner || slices.Contains(kept.Others, spec.Name) || kept.Shared && cluster.SameImage(spec, owner)
			if !getsIt || cluster.KeepsPath(spec, kept.Path) {
				continue
			}

			mountKept(spec, kept, record.Name)
			if spec == owner && spec.Labels[labels.Backup] == "" {
				spec.Labels[labels.Backup] = cmp.Or(record.Values.Backup, defaultBackup)
			}
			changed = append(changed, spec.Name)
		}
	}

	return changed
}

// mountKept gives a spec the volume of a kept path, and labels of its own.
func mountKept(spec *swarm.ServiceSpec, kept cluster.KeptPath, stack string) {
	m := mount.Mount{
		Type: mount.TypeVolume, Source: kept.Volume, Target: kept.Path,
		VolumeOptions: &mount.VolumeOptions{Labels: map[string]string{compose.LabelStack: stack}},
	}

	spec.Labels = maps.Collect(maps.All(spec.Labels))
	if kept.IsFile {
		var link string
		_, m.Target, link = cluster.KeptFile(kept.Path)
		spec.Labels[labels.Link] = strings.TrimPrefix(spec.Labels[labels.Link]+","+link, ",")
	}

	// The old task now has to stop first. With the order left as it is, each deploy would warn of that.
	for _, config := range []**swarm.UpdateConfig{&spec.UpdateConfig, &spec.RollbackConfig} {
		if *config != nil && !labels.Parse(spec.Labels).ShareData {
			*config = new(**config)
			(*config).Order = swarm.UpdateOrderStopFirst
		}
	}

	container := *spec.TaskTemplate.ContainerSpec
	container.Mounts = append(slices.Clip(container.Mounts), m)
	spec.TaskTemplate.ContainerSpec = &container
}

// checkLayers adds a risk for each database in a container of a service whose tasks the plan replaces.
func (f *riskFinder) checkLayers(have *State) {
	for _, d := range have.LayerDatabases {
		live := have.Service(d.Service)
		at := slices.IndexFunc(f.plan.Steps, func(s Step) bool { return s.Kind == skepapi.KindService && s.Name == d.Service })
		if d.Stack == "" || live == nil || at < 0 || !f.plan.Steps[at].endsTasksOf(live) {
			continue
		}

		// Only a restart is sure to stop the container before anything waits for the copy.
		isCopied := d.Volume != "" && (!d.Runs() || f.plan.Cause == cluster.ByRestart)
		isLeftOver := !d.Runs() && cluster.KeepsPath(&live.Spec, d.Path)
		if isCopied || isLeftOver {
			continue
		}

		remedy := fmt.Sprintf("Run 'skep stack keep %s' first, which moves it into a volume", d.Stack)
		if slices.ContainsFunc(have.LayerDatabases, func(o cluster.LayerDatabase) bool { return o.Path == d.Path && o.Volume != "" }) && d.Volume == "" {
			remedy = "The volume gets that of another container"
		}

		var containers []string
		for _, o := range have.LayerDatabases {
			if o.Subject() == d.Subject() && o.Volume == "" && o.Container != d.Container {
				containers = append(containers, o.ShortID())
			}
		}

		text := fmt.Sprintf("%s is in no volume, and would be deleted with the container %s", d, d.ShortID())
		if containers != nil {
			text += ", and so would those of " + strings.Join(containers, ", ")
		}
		f.addRisk(cluster.DataInContainer, d.Subject(), d.Service, text, remedy)
	}
}

// endsTasksOf reports whether a step may stop tasks of the service that it is about.
func (s Step) endsTasksOf(live *swarm.Service) bool {
	if s.Verb != skepapi.Update {
		return s.Verb == skepapi.Remove
	}

	next := &s.Service.Spec
	differs := func(label string) bool { return live.Spec.Labels[label] != next.Labels[label] }
	forced := next.TaskTemplate.ForceUpdate != live.Spec.TaskTemplate.ForceUpdate
	if forced || s.retries || s.changesTasks() {
		return true
	}

	return replicasOf(next) < replicasOf(&live.Spec) || slices.ContainsFunc(labelsOfTasks, differs)
}

// labelsOfTasks are the labels of a service whose change may replace its tasks.
var labelsOfTasks = []string{labels.Link, labels.SecretEnv, labels.Weight, labels.IP, labels.PublishAddress, labels.PublishSources}

func replicasOf(spec *swarm.ServiceSpec) uint64 {
	if r := spec.Mode.Replicated; r != nil && r.Replicas != nil {
		return *r.Replicas
	}

	return 1
}

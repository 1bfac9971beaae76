package plan

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// riskFinder collects the risks of a plan.
type riskFinder struct {
	plan  *Plan
	risks []cluster.Risk
}

// Risks returns what the plan takes away.
func (p *Plan) Risks() []cluster.Risk {
	if !p.Changes() {
		return nil
	}

	f := &riskFinder{plan: p}
	have := p.have
	after := map[string]*swarm.ServiceSpec{}
	for _, live := range have.Services {
		after[live.Spec.Name] = &live.Spec
	}
	for _, s := range p.Steps {
		if s.WritesService() {
			after[s.Name] = &s.Service.Spec
		} else if s.Kind == skepapi.KindService && s.Verb == skepapi.Remove {
			delete(after, s.Name)
		}
	}
	for _, live := range have.Services {
		for _, v := range have.Volumes {
			if revision.HoldsData(v) {
				f.checkVolume(have, v, &live.Spec, after)
			}
		}
	}
	f.checkBackups(have, after)
	f.checkSites(have)
	f.checkOwners(have)
	f.checkDatabases(have)
	f.checkLayers(have)
	if p.BackTo == 0 {
		f.checkVariables(have)
	}

	return f.risks
}

// checkOwners adds a risk if a service would begin to write to data that the files do not seem to mean: that of another
// stack, without calling it external, or that of another project with the same name.
func (f *riskFinder) checkOwners(have *State) {
	// The files seem to be of another project if none of their services has the name or image of an existing one.
	otherProject := len(have.Services) > 0 && !slices.ContainsFunc(have.Services, func(live swarm.Service) bool {
		return slices.ContainsFunc(f.plan.Stack.Services, func(s compose.Service) bool {
			return s.Spec.Name == live.Spec.Name || cluster.ImageName(&s.Spec) == cluster.ImageName(&live.Spec)
		})
	})
	for _, s := range f.plan.Steps {
		if !s.WritesService() || labels.Parse(s.Service.Spec.Labels).ShareData {
			continue
		}
		for _, v := range have.Volumes {
			m, named := revision.MountOf(&s.Service.Spec, v.Name)
			alreadyUses := have.Service(s.Name) != nil && revision.UsedBy(v, s.Name)
			if !named || m.ReadOnly || !revision.HoldsData(v) || !v.HoldsReplica() || alreadyUses {
				continue
			}
			users, owner := strings.Join(v.Services, ", "), v.Labels[compose.LabelStack]
			// Only the mounts of volumes that the files do not declare as external have the stack's label.
			external := m.VolumeOptions == nil || m.VolumeOptions.Labels[compose.LabelStack] == ""
			usedByThisStack := slices.ContainsFunc(v.Services, func(name string) bool { return have.Service(name) != nil })
			if !external && owner != "" && owner != f.plan.Stack.Name && !usedByThisStack {
				f.addRisk(cluster.DataOfOther, v.Name, s.Name, "it would write to the volume "+v.Name+", which has the data of "+users+" in the stack "+owner,
					"Remove its fixed name, or declare it external if both should have it")
			} else if otherProject && !external && owner == f.plan.Stack.Name {
				f.addRisk(cluster.DataOfOther, v.Name, s.Name, "it would write to the volume "+v.Name+" of "+users+", and the files have none of the stack's services",
					"If this is another project, give it another name")
			}
		}
	}
}

// addRisk adds a risk, unless there is one with the same code and subject. service and remedy may be empty.
func (f *riskFinder) addRisk(code cluster.RiskCode, subject, service, text, remedy string) {
	if service != "" {
		text = "service " + service + ": " + text
	}
	if r := (cluster.Risk{Code: code, Subject: subject, Service: service, Text: text, Remedy: remedy}); !slices.ContainsFunc(f.risks, r.Is) {
		f.risks = append(f.risks, r)
	}
}

// checkVolume adds a risk if a service uses a volume, and the stack would no longer find that data. after has the specs
// that the services have after the plan, by name, and lacks the removed ones.
func (f *riskFinder) checkVolume(have *State, v skepapi.NodeVolume, live *swarm.ServiceSpec, after map[string]*swarm.ServiceSpec) {
	next, all := after[live.Name], slices.Collect(maps.Values(after))
	present, named := revision.MountOf(live, v.Name)
	subject, unmounted := v.Name+":"+present.Target, "its volume "+v.Name+" is no longer mounted"
	const stays = "Its data stays on the node"
	if !named { // the volume is anonymous, or not one of this service
		renamed := slices.ContainsFunc(all, func(s *swarm.ServiceSpec) bool {
			return have.Service(s.Name) == nil && cluster.ImageName(s) == cluster.ImageName(live)
		})
		removed := next == nil && !renamed
		databaseMountsChange := next != nil && v.Database != "" && !slices.Equal(volumePaths(live), volumePaths(next))
		if revision.UsedBy(v, live.Name) && (removed || databaseMountsChange) {
			f.addRisk(cluster.DataUnmounted, v.Name, live.Name, "its mounts change, and may leave out the data in "+v.Name, stays)
		}
		return
	}
	if next != nil {
		isCopyOfUpload := cluster.IsCopy(v.Name) // the volume is the writable copy of files that the deploy has uploaded
		if isCopyOfUpload && next.TaskTemplate.ContainerSpec.Labels[cluster.CopyLabel(present.Target)] == cluster.NoCopy {
			return // the files say that these writes may be dropped
		}
		for _, m := range cluster.MountsOf(next) {
			had := slices.ContainsFunc(cluster.MountsOf(live), func(old mount.Mount) bool { return old.Target == m.Target })
			if isCopyOfUpload && !had && !m.ReadOnly && strings.HasPrefix(m.Target, path.Clean(present.Target)+"/") {
				f.addRisk(cluster.DataSwapped, subject, live.Name, "the new mount at "+m.Target+" hides what it has written there",
					"Those files stay in the volume "+v.Name+", and are not copied")
			}
			if have.swapsForEmpty(present, m) {
				f.addRisk(cluster.DataSwapped, subject, live.Name, fmt.Sprintf("a new volume %s takes the place of %s, without its data", m.Source, v.Name),
					fmt.Sprintf("Keep the old name, or run 'skep volume rename %s %s' after the deploy", v.Name, m.Source))
				return
			}
		}
		if m, found := revision.MountOf(next, v.Name); found && v.Database != "" && !present.ReadOnly && path.Clean(m.Target) != path.Clean(present.Target) {
			f.addRisk(cluster.DataSwapped, subject, live.Name,
				fmt.Sprintf("the volume %s moves from %s to %s, so %s may start empty", v.Name, present.Target, m.Target, v.Database), stays)
		}
	}
	usedOutsideStack := slices.ContainsFunc(v.Services, func(name string) bool { return revision.UsedBy(v, name) && have.Service(name) == nil })
	staysMounted := slices.ContainsFunc(all, func(s *swarm.ServiceSpec) bool {
		m, found := revision.MountOf(s, v.Name)
		return found && (!m.ReadOnly || present.ReadOnly || s == next) // another service that only reads does not replace a writer
	})
	if !usedOutsideStack && !staysMounted {
		f.addRisk(cluster.DataUnmounted, subject, live.Name, unmounted, stays)
	}
}

// volumePaths returns SOURCE:TARGET for the writable volumes of a spec, sorted.
func volumePaths(spec *swarm.ServiceSpec) (all []string) {
	for _, m := range cluster.MountsOf(spec) {
		if m.Type == mount.TypeVolume && !m.ReadOnly {
			all = append(all, m.Source+":"+path.Clean(m.Target))
		}
	}
	slices.Sort(all)
	return all
}

// checkBackups adds a risk for each service whose backups end. after is as for checkVolume.
func (f *riskFinder) checkBackups(have *State, after map[string]*swarm.ServiceSpec) {
	for _, live := range have.Specs() {
		for _, name := range slices.Sorted(maps.Keys(after)) {
			// A service with the same volumes as a removed one is that service under a new name.
			volumes := volumePaths(live)
			sameVolumes := len(volumes) > 0 && slices.Equal(volumes, volumePaths(after[name]))
			isSuccessor := after[live.Name] == nil && sameVolumes
			if name != live.Name && !isSuccessor {
				continue
			}

			if reason := whyBackupsEnd(have, live, after[name]); reason != "" {
				f.addRisk(cluster.BackupsRemoved, live.Name, live.Name, reason, "")
			}
		}
	}
}

// whyBackupsEnd returns why a service with the spec next loses the backups that it has with live, or "".
func whyBackupsEnd(have *State, live, next *swarm.ServiceSpec) string {
	reasons := labels.SwitchedOff(only(labels.Backup, live.Labels), only(labels.Backup, next.Labels))
	if len(reasons) > 0 {
		return reasons[0]
	}

	before, after := labels.Parse(live.Labels), labels.Parse(next.Labels)
	byDefault := after.Backup == "" && !after.NoBackup()
	released := labels.IsOff(after.KeepData) && !labels.IsOff(before.KeepData)
	isKept := func(v skepapi.NodeVolume) bool { return v.Kept && revision.UsedBy(v, live.Name) }
	if byDefault && released && slices.ContainsFunc(have.Volumes, isKept) {
		return "its backups end, because it has " + labels.KeepData + "=false and no label " + labels.Backup
	}

	return ""
}

// only returns the labels that have a name.
func only(name string, all map[string]string) map[string]string {
	if value, found := all[name]; found {
		return map[string]string{name: value}
	}

	return nil
}

// sitesOf returns the host names of a service with their paths.
func sitesOf(spec *swarm.ServiceSpec) (sites []string) {
	if !route.Meant(spec.Labels) {
		return nil
	}
	source := route.Source{ID: spec.Name, Config: route.Parse(spec.Name, spec.Labels), Port: 80} // any port yields the URLs
	for _, s := range route.Compile(route.Defaults(), []route.Source{source}) {
		for _, address := range s.URLs() {
			_, site, _ := strings.Cut(address, "://")
			sites = append(sites, site)
		}
	}
	return sites
}

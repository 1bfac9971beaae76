package seal

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
	"github.com/skep-dev/skep/internal/specs/template"
)

// services checks all services, in sealed stacks and outside.
func (a *audit) services(all []*cluster.Service) {
	shared := sharedUpstreams(all)
	for _, svc := range all {
		for _, spec := range activeSpecs(svc) {
			s := subject{audit: a, object: "service " + spec.Name}
			if svc.HookOf == nil {
				s = a.enter("service", spec.Annotations)
			} else if record := a.v.SealedStackOf(svc); record != nil { // the leader has chosen its name and labels
				s.stack = record.Name
			}
			s.references(svc, spec)
			s.ports(spec)
			if route.Meant(spec.Labels) || route.Relevant(spec.Labels) {
				s.routes(spec, shared)
			}
			if s.sealed() {
				s.options(svc, spec)
				s.disposable(spec)
				s.container(&spec.TaskTemplate)
			}
		}
		a.countService(svc)
	}
}

// references checks the objects that a spec names.
func (s subject) references(svc *cluster.Service, spec *swarm.ServiceSpec) {
	checkByName := func(kind, name string) { s.checkReference(s.seals.OwnerOf(name), kind, name) }
	for _, at := range spec.TaskTemplate.Networks {
		if n := cmp.Or(s.v.Network(at.Target), s.v.NetworkByName(at.Target)); n != nil {
			checkByName("network", n.Spec.Name)
		} else if at.Target != network.NetworkNone {
			s.checkReference("", "network", at.Target)
		}
	}
	c := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	for _, ref := range c.Secrets {
		if o := store.Secrets.Get(s.v, cmp.Or(ref, &swarm.SecretReference{}).SecretID); o != nil {
			checkByName("secret", o.Spec.Name)
		}
	}
	for _, ref := range c.Configs {
		if o := store.Configs.Get(s.v, cmp.Or(ref, &swarm.ConfigReference{}).ConfigID); o != nil {
			checkByName("config", o.Spec.Name)
		}
	}
	for _, m := range c.Mounts {
		if m.Type != mount.TypeVolume || m.Source == "" {
			continue
		}
		// Templates are not expanded, which could take long. The node checks the result.
		owner := s.seals.OwnerOf(template.WithServiceName(m.Source, cmp.Or(s.v.Service(spec.Labels[labels.HookOf]), svc).Spec.Name))
		if o := s.v.LocalVolume(m.Source); svc.OneOff() && o != nil && len(o.Copies) > 0 { // it may be a replica's anonymous volume
			owner = confine.SealOfVolume(s.seals, m.Source, o.Copies[0].Labels)
		}
		if s.sealed() && owner == "" && s.v.LocalVolume(m.Source) != nil {
			s.violates(Border, "uses the volume %s, which is outside of the stack. To keep its data, an admin scales the service to 0 and runs "+
				"'skep volume rename %[1]s %s_%[1]s'; then deploy the file with that name", m.Source, s.stack)
		} else {
			s.checkReference(owner, "volume", m.Source)
		}
	}
	for _, image := range cluster.MountedImages(c.Mounts) {
		of, _, _ := strings.Cut(strings.TrimPrefix(image, cluster.FilesRepository+":"), "@")
		if !cluster.IsFiles(image) || s.seals[of] == nil || !strings.Contains(image, "@") {
			of = ""
		}
		s.checkReference(of, "files", image)
	}
	if share := labels.Parse(spec.Labels).Weight; share != nil {
		checkByName("service", share.Of)
	}
	if of := s.v.Service(spec.Labels[labels.HookOf]); of != nil { // the clients of that service own this one
		checkByName("service", of.Spec.Name)
	}
	if stack := c.Labels[cluster.LabelStack]; stack != s.stack && stack != "" && (s.sealed() || s.seals[stack] != nil) {
		s.violatesSealOf(cmp.Or(s.stack, stack), Names, "gives its containers the label of another stack")
	}
}

// options checks the labels of a spec in a sealed stack.
func (s subject) options(svc *cluster.Service, spec *swarm.ServiceSpec) {
	own := maps.Clone(spec.Labels)
	if svc.HookOf != nil {
		delete(own, labels.HookOf)
		delete(own, labels.OneOff)
	}
	s.privileges(confine.Labels(own))
	if sharing := own[labels.Middlewares]; (sharing != "" || route.Relevant(own)) && sharing != labels.MiddlewaresPrivate+s.stack {
		s.violates(Border, "must not have the label %s=%s", labels.Middlewares, sharing)
	}
	if _, fixed := own[labels.IP]; fixed {
		s.violates(Objects, "has a fixed address (%s)", labels.IP)
	}
	if schedule := slot.ScheduleIn(spec); schedule != nil && schedule.Overlap == labels.OverlapAllow {
		s.violates(Limits, "has runs that may overlap without a limit: set %s to forbid or replace", labels.ScheduleOverlap)
	}
	if p := cluster.StopGracePeriod(spec, spec); p != nil && *p > cluster.SealGrace {
		s.violates(Limits, "has a stop grace period of more than %.0f minutes", cluster.SealGrace.Minutes())
	}
	if labels.Parse(own).BackupTimeout > labels.DefaultBackupTimeout {
		s.violates(Limits, "has a %s of more than %.0f hours", labels.BackupTimeout, labels.DefaultBackupTimeout.Hours())
	}
}

// disposable checks a spec in a preview or an isolated copy.
func (s subject) disposable(spec *swarm.ServiceSpec) {
	record := store.Stacks.Get(s.v, s.stack)
	if !record.IsDisposable() {
		return
	}

	kind := "an isolated copy"
	if p := record.Preview; p != nil {
		kind = "a preview"
		if len(route.Parse(spec.Name, spec.Labels).Routers) > 0 && spec.Labels[labels.HTTPLogin] != p.Login {
			s.violates(Entrances, "is in a preview, and needs the label %s=%s", labels.HTTPLogin, p.Login)
		}
	}

	if schedule := slot.ScheduleIn(spec); schedule != nil && !schedule.Paused || labels.Parse(spec.Labels).Backup != "" {
		s.violates(Limits, "is in %s, which runs no schedules or backups", kind)
	}
}

func (s subject) privileges(found confine.Options) {
	for _, o := range found {
		if o.Flag == "--host-path-add" {
			s.violates(Privileges, "has %s: use a volume, or have 'skep stack deploy' upload it (x-skep.paths)", o.Name)
		} else {
			s.violates(Privileges, "has %s", o.Name)
		}
	}
}

// container checks what the tasks of a sealed stack run.
func (s subject) container(t *swarm.TaskSpec) {
	s.privileges(confine.SealedTasks(t))
	if len(t.Networks) == 0 {
		s.violates(Objects, "needs a network of the stack, such as %s_default, or network_mode: none in its Compose file", s.stack)
	}
	c := cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{})
	if !MayRun(store.Stacks.Get(s.v, s.stack), c.Image) {
		s.violates(Images, "has the image %s, which the stack has neither built nor pulled", c.Image)
	}
	if len(c.Mounts)+len(c.Secrets)+len(c.Configs) > maxMounts {
		s.violates(Limits, "has more than %d mounts, secrets and configs", maxMounts)
	}
	if !template.Plain(c.Hostname) || slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool { return !template.Plain(m.Source) }) {
		s.violates(Limits, "has a template in its hostname or a mount that is more than a name, an id or a slot") // the leader expands these
	}
	for _, m := range c.Mounts {
		if m.VolumeOptions != nil && cmp.Or(m.VolumeOptions.Labels[cluster.LabelStack], s.stack) != s.stack {
			s.violates(Names, "gives the volume at %s the label of another stack", m.Target)
		}
	}
}

// ImageKey returns how cluster.Stack.Images has an image: as its digest or, without one, as a full reference.
func ImageKey(image string) string { return imageref.Key(image) }

// MayRun reports whether a sealed stack may run an image.
func MayRun(s *cluster.Stack, image string) bool {
	key := ImageKey(image)
	listed := func(ref string) bool { return ImageKey(ref) == key }
	return slices.Contains(s.Images, key) || slices.ContainsFunc(s.Seal.Images, listed) || listed(cluster.ShippedImage)
}

// OlderTask returns what does not fit the sealed stack of a service in one of its earlier specs, which a task may still have.
func OlderTask(v store.View, svc *cluster.Service, spec *swarm.ServiceSpec) []Violation {
	stack := v.SealedStackOf(svc).Name
	a := &audit{v: v, seals: v.Seals()}
	s := subject{a, "an older task of service " + svc.Spec.Name, stack}
	s.references(svc, spec)
	s.container(&spec.TaskTemplate)
	return a.found
}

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
	"github.com/skep-dev/skep/internal/cluster/confine"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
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
			if s.stack != "" {
				s.options(svc, spec)
				s.container(&spec.TaskTemplate)
			}
		}
		a.countService(svc)
	}
}

// references checks the objects that a spec names.
func (s subject) references(svc *cluster.Service, spec *swarm.ServiceSpec) {
	refer := func(kind, name string) { s.refer(s.seals.OwnerOf(name), kind, name) }
	for _, at := range spec.TaskTemplate.Networks {
		if n := cmp.Or(s.v.Network(at.Target), s.v.NetworkByName(at.Target)); n != nil {
			refer("network", n.Spec.Name)
		} else if at.Target != network.NetworkNone {
			s.refer("", "network", at.Target)
		}
	}
	c := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	for _, ref := range c.Secrets {
		if o := store.Secrets.Get(s.v, cmp.Or(ref, &swarm.SecretReference{}).SecretID); o != nil {
			refer("secret", o.Spec.Name)
		}
	}
	for _, ref := range c.Configs {
		if o := store.Configs.Get(s.v, cmp.Or(ref, &swarm.ConfigReference{}).ConfigID); o != nil {
			refer("config", o.Spec.Name)
		}
	}
	for _, m := range c.Mounts {
		// A template may follow the stack's prefix, or be the service's name. The node checks the result again.
		name := cmp.Or(cluster.VolumeName(m.Source, &cluster.Service{ID: svc.ID, Spec: spec}, &cluster.Task{Slot: 1}, nil), m.Source)
		if m.Type == mount.TypeVolume && m.Source != "" {
			refer("volume", name)
		}
	}
	for _, image := range cluster.MountedImages(c.Mounts) {
		of, _, _ := strings.Cut(strings.TrimPrefix(image, cluster.FilesRepository+":"), "@")
		if !cluster.IsFiles(image) || s.seals[of] == nil || !strings.Contains(image, "@") {
			of = ""
		}
		s.refer(of, "files", image)
	}
	if share := labels.Parse(spec.Labels).Weight; share != nil {
		refer("service", share.Of)
	}
	if of := s.v.Service(spec.Labels[labels.HookOf]); of != nil { // the clients of that service own this one
		refer("service", of.Spec.Name)
	}
	if stack := c.Labels[cluster.LabelStack]; stack != s.stack && stack != "" && (s.stack != "" || s.seals[stack] != nil) {
		s.refuseFor(cmp.Or(s.stack, stack), Names, "gives its containers the label of another stack")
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
		s.refuse(Border, "must not have the label %s=%s", labels.Middlewares, sharing)
	}
	if _, fixed := own[labels.IP]; fixed {
		s.refuse(Objects, "has a fixed address (%s)", labels.IP)
	}
	if p := cluster.StopGracePeriod(spec, spec); p != nil && *p > cluster.SealGrace {
		s.refuse(Limits, "has a stop grace period of more than %.0f minutes", cluster.SealGrace.Minutes())
	}
	if labels.Parse(own).BackupTimeout > labels.DefaultBackupTimeout {
		s.refuse(Limits, "has a %s of more than %.0f hours", labels.BackupTimeout, labels.DefaultBackupTimeout.Hours())
	}
}

func (s subject) privileges(found confine.Options) {
	for _, o := range found {
		s.refuse(Privileges, "has %s", o.Name)
	}
}

// container checks what the tasks of a sealed stack run.
func (s subject) container(t *swarm.TaskSpec) {
	s.privileges(confine.SealedTasks(t))
	if len(t.Networks) == 0 {
		s.refuse(Objects, "needs a network of the stack, or the network none")
	}
	c := cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{})
	if !MayRun(store.Stacks.Get(s.v, s.stack), c.Image) {
		s.refuse(Images, "has the image %s, which the stack has neither built nor pulled", c.Image)
	}
	if len(c.Mounts)+len(c.Secrets)+len(c.Configs) > maxMounts {
		s.refuse(Limits, "has more than %d mounts, secrets and configs", maxMounts)
	}
	for _, m := range c.Mounts {
		if m.VolumeOptions != nil && cmp.Or(m.VolumeOptions.Labels[cluster.LabelStack], s.stack) != s.stack {
			s.refuse(Names, "gives the volume at %s the label of another stack", m.Target)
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

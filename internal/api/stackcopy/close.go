package stackcopy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// closedLabels are the prefixes of the labels that would give an isolated copy visitors, new images or more replicas.
var closedLabels = []string{
	labels.Middlewares, "skep.publish.", labels.IP, labels.Weight, labels.Follow, labels.Scale, labels.UpdateWatch,
	labels.AutoRecover, labels.Fence, "swarm.cronjob.", "caddy",
}

// Close takes away the ways into and out of a stack, its schedules and its backups.
func Close(stack *compose.Stack) {
	for i := range stack.Networks {
		n := &stack.Networks[i]
		n.Internal, n.Attachable, n.IPAM = true, false, nil
	}

	for i := range stack.Services {
		spec := &stack.Services[i].Spec
		own := spec.Labels

		if _, isCronjob := labels.ParseCronjob(own); isCronjob || own[labels.Schedule] != "" {
			own[labels.Schedule], own[labels.SchedulePaused] = cmp.Or(own[labels.Schedule], "@yearly"), "true"
			delete(own, labels.ScheduleOverlap)
		}

		routes := route.Labels(own)
		maps.DeleteFunc(own, func(label, _ string) bool {
			_, isRoute := routes[label]
			loadsDumps := label == labels.BackupCommand || label == labels.BackupLoadCommand
			isClosed := slices.ContainsFunc(closedLabels, func(prefix string) bool { return strings.HasPrefix(label, prefix) })

			return isRoute || isClosed || strings.HasPrefix(label, labels.Backup) && !loadsDumps
		})

		if spec.EndpointSpec != nil {
			spec.EndpointSpec.Ports = nil
		}
	}
}

// Isolate makes a stack independent of all that it does not own, so that it fits a seal. It leaves out the services that
// cannot be, and returns a sentence about each change that a user could miss. hasData reports whether the caller has the
// content of a secret or config, which then becomes the stack's own.
func Isolate(stack *compose.Stack, hasData func(kind skepapi.ObjectKind, name string) bool) (notes []string) {
	for i := range stack.Networks {
		n := &stack.Networks[i]
		maps.DeleteFunc(n.Options, func(key, _ string) bool { return !slices.Contains(cluster.SealedNetworkOptions, key) })
	}

	var kept []compose.Service
	left := map[string]bool{}

	for _, s := range stack.Services {
		dropped := isolateTask(stack, &s)

		need := needOf(&s, dropped, hasData)
		if at := slices.IndexFunc(s.After, func(a compose.After) bool { return left[a.Service] && !a.Optional }); at >= 0 {
			need = cmp.Or(need, "the service "+s.After[at].Service)
		}

		if need != "" {
			left[s.Name] = true
			notes = append(notes, fmt.Sprintf("service %s is left out, since it needs %s", s.Name, need))
			continue
		}
		if len(dropped) > 0 {
			notes = append(notes, fmt.Sprintf("service %s is not in the network %s", s.Name, strings.Join(dropped, ", ")))
		}

		s.After = slices.DeleteFunc(s.After, func(a compose.After) bool { return left[a.Service] })
		adoptPayloads(stack, s.Spec.TaskTemplate.ContainerSpec)
		kept = append(kept, s)
	}

	stack.Services = kept
	stack.Secrets = slices.DeleteFunc(stack.Secrets, func(p compose.Payload) bool { return !hasData(skepapi.KindSecret, p.Name) })
	stack.Configs = slices.DeleteFunc(stack.Configs, func(p compose.Payload) bool { return !hasData(skepapi.KindConfig, p.Name) })

	return notes
}

// isolateTask removes what a service can do without, and returns the external networks that it has lost. The service
// keeps its present name as an alias, which the files may use.
func isolateTask(stack *compose.Stack, s *compose.Service) (dropped []string) {
	t := &s.Spec.TaskTemplate
	t.Networks = slices.DeleteFunc(slices.Clone(t.Networks), func(at swarm.NetworkAttachmentConfig) bool {
		isOwn := slices.ContainsFunc(stack.Networks, func(n network.CreateRequest) bool { return n.Name == at.Target })
		if !isOwn && at.Target != network.NetworkNone {
			dropped = append(dropped, at.Target)
			return true
		}
		return false
	})
	for i, at := range t.Networks {
		if at.Target != network.NetworkNone {
			t.Networks[i].Aliases, t.Networks[i].DriverOpts = append(slices.Clip(at.Aliases), s.Spec.Name), nil
		}
	}

	t.LogDriver = nil
	t.Resources = &swarm.ResourceRequirements{Limits: cmp.Or(t.Resources, &swarm.ResourceRequirements{}).Limits}
	maps.DeleteFunc(s.Spec.Labels, func(label, value string) bool { return len(confine.Labels(map[string]string{label: value})) > 0 })

	c := t.ContainerSpec
	c.OomScoreAdj = 1000 // when memory runs short, the kernel ends a copy first
	c.Mounts = slices.DeleteFunc(c.Mounts, func(m mount.Mount) bool { return cluster.IsTimeZone(m.Source) })
	for i, m := range c.Mounts {
		if m.Type == mount.TypeVolume && m.Source != "" { // an external one becomes a new volume too
			o := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{})
			o.Labels = maps.Collect(maps.All(o.Labels))
			o.Labels[compose.LabelStack], c.Mounts[i].VolumeOptions = stack.Name, o
		}
	}

	if grace := c.StopGracePeriod; grace != nil {
		c.StopGracePeriod = new(min(*grace, cluster.SealGrace))
	}

	return dropped
}

// needOf returns what a service needs and a sealed stack cannot have, or "". dropped are the networks that it has lost.
func needOf(s *compose.Service, dropped []string, hasData func(kind skepapi.ObjectKind, name string) bool) string {
	t := &s.Spec.TaskTemplate
	if len(t.Networks) == 0 {
		return "the network " + cmp.Or(strings.Join(dropped, ", "), "of its node")
	}
	if found := confine.SealedTasks(t); len(found) > 0 {
		return found[0].Name
	}

	for _, image := range cluster.MountedImages(t.ContainerSpec.Mounts) {
		if cluster.StackOfFiles(image) != s.Spec.Labels[compose.LabelStack] {
			return "the mounted image " + image
		}
	}
	for _, ref := range t.ContainerSpec.Secrets {
		if !hasData(skepapi.KindSecret, ref.SecretName) {
			return "the secret " + ref.SecretName
		}
	}
	for _, ref := range t.ContainerSpec.Configs {
		if !hasData(skepapi.KindConfig, ref.ConfigName) {
			return "the config " + ref.ConfigName
		}
	}

	return ""
}

// adoptPayloads adds the external secrets and configs of a container to those of its stack.
func adoptPayloads(stack *compose.Stack, c *swarm.ContainerSpec) {
	add := func(all *[]compose.Payload, name string) {
		if !slices.ContainsFunc(*all, func(p compose.Payload) bool { return p.Name == name }) {
			*all = append(*all, compose.Payload{Name: name})
		}
	}

	for _, ref := range c.Secrets {
		add(&stack.Secrets, ref.SecretName)
	}
	for _, ref := range c.Configs {
		add(&stack.Configs, ref.ConfigName)
	}
}

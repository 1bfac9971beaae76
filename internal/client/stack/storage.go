package stack

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// warnOfStorage adds warnings to the services that the plan writes, if their data may not be where users expect it.
// What the client cannot read yields no warning.
func warnOfStorage(ctx context.Context, d *Deployment) {
	var others []swarm.Service
	api, listed := d.api, false
	for s, service := range d.written() {
		c := service.Spec.TaskTemplate.ContainerSpec
		warnings := []string{s.Warning}
		var imageVolumes map[string]struct{}
		ref := c.Image
		if _, digest, pinned := strings.Cut(ref, "@"); pinned && service.Built { // a built image is found only by its digest
			ref = digest
		}
		if image, err := api.ImageInspect(ctx, ref); err == nil && image.Config != nil {
			imageVolumes = image.Config.Volumes
		}
		if lost := uncovered(imageVolumes, c.Mounts); lost != "" && !keepsAnonymous(ctx, api, &service.Spec) {
			warnings = append(warnings, lost)
		}
		warnings = append(warnings, roamingSocket(&service.Spec))
		for _, m := range c.Mounts {
			// Only a volume that this stack has named can collide, if its name splits into STACK_VOLUME in several ways.
			if scopedBy(m) != d.Stack || strings.Count(m.Source, "_") < 2 {
				continue
			}
			if !listed {
				all, _ := api.ServiceList(ctx, client.ServiceListOptions{})
				others, listed = all.Items, true
			}
			warnings = append(warnings, collision(m, others))
		}
		s.Warning = strings.Join(slices.DeleteFunc(warnings, func(w string) bool { return w == "" }), "; ")
	}
}

// uncovered returns a warning if a task gets anonymous volumes, by its mounts or by the volumes of its image, or "".
func uncovered(volumes map[string]struct{}, mounts []mount.Mount) string {
	const lost = ", so data there is lost when a task is replaced, unless the service has the label " + labels.KeepData + "=true"
	paths := slices.DeleteFunc(slices.Sorted(maps.Keys(volumes)), func(dir string) bool {
		return slices.ContainsFunc(mounts, func(m mount.Mount) bool { return path.Clean(m.Target) == path.Join("/", dir) })
	})
	if len(paths) > 0 {
		return "no mount covers the image's VOLUME " + strings.Join(paths, ", ") + lost
	}
	for _, m := range mounts {
		if cluster.OnNodeDisk(m) && m.Source == "" {
			return "the volume at " + m.Target + " has no name" + lost
		}
	}
	return ""
}

// roamingSocket returns a warning if a service that can run on any node mounts the engine's socket, or "".
func roamingSocket(spec *swarm.ServiceSpec) string {
	p := spec.TaskTemplate.Placement
	if spec.Mode.Replicated == nil || spec.Labels[labels.OneNode] == "true" || p != nil && len(p.Constraints) > 0 ||
		!slices.ContainsFunc(cluster.MountsOf(spec), func(m mount.Mount) bool {
			return m.Type == mount.TypeBind && slices.Contains([]string{"docker.sock", "skep.sock"}, path.Base(m.Source))
		}) {
		return ""
	}
	return "the engine's socket shows only the containers of the node on which the task happens to run: choose one with a constraint, " +
		"or keep the stack together with x-skep: {one_node: true}"
}

// keepsAnonymous reports whether the anonymous volumes of a service outlast its tasks, or its labels say that they need not.
func keepsAnonymous(ctx context.Context, api client.APIClient, spec *swarm.ServiceSpec) bool {
	if o := labels.Parse(spec.Labels); o.KeepData != nil || o.Backup != "" {
		return true
	}
	r := spec.Mode.Replicated
	s, err := api.SwarmInspect(ctx, client.SwarmInspectOptions{})
	byDefault := labels.Parse(s.Swarm.Spec.Labels).KeepData
	return err == nil && !labels.IsOff(byDefault) && r != nil && (r.Replicas == nil || *r.Replicas <= 1)
}

// scopedBy returns the stack that has given a volume its name, or "".
func scopedBy(m mount.Mount) string {
	if m.Type != mount.TypeVolume || m.VolumeOptions == nil {
		return ""
	}
	if stack := m.VolumeOptions.Labels[compose.LabelStack]; strings.HasPrefix(m.Source, compose.Scoped(stack, "")) {
		return stack
	}
	return ""
}

// collision returns a warning if another stack has given a volume the same name, or "". The stack a with the volume
// b_v and the stack a_b with the volume v both get a_b_v.
func collision(m mount.Mount, services []swarm.Service) string {
	for _, s := range services {
		if s.Spec.TaskTemplate.ContainerSpec == nil {
			continue
		}
		for _, other := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
			if stack := scopedBy(other); other.Source == m.Source && stack != "" && stack != scopedBy(m) {
				return fmt.Sprintf("the stack %s also has a volume %s, and they share its data on a node: rename one, "+
					"or declare it external if that is intended", stack, m.Source)
			}
		}
	}
	return ""
}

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

	"github.com/skep-dev/skep/internal/front/stack/compose"
)

// warnOfStorage adds warnings to the services that the plan writes, if their data may not be where users expect it.
// What the client cannot read yields no warning.
func (p *Plan) warnOfStorage(ctx context.Context, api client.APIClient) {
	var others []swarm.Service
	listed := false
	for i := range p.Steps {
		s := &p.Steps[i]
		if s.Kind != KindService || s.Verb != Create && s.Verb != Update {
			continue
		}
		c := s.Service.Spec.TaskTemplate.ContainerSpec
		warnings := []string{s.Warning}
		if image, err := api.ImageInspect(ctx, c.Image); err == nil && image.Config != nil {
			warnings = append(warnings, uncovered(image.Config.Volumes, c.Mounts))
		}
		for _, m := range c.Mounts {
			// Only a volume that this stack has named can collide, and with one _ its name cannot be another stack's.
			if scopedBy(m) != p.Stack.Name || strings.Count(m.Source, "_") < 2 {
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

// uncovered returns a warning if an image has volumes without a mount, or "".
func uncovered(volumes map[string]struct{}, mounts []mount.Mount) string {
	paths := slices.DeleteFunc(slices.Sorted(maps.Keys(volumes)), func(dir string) bool {
		return slices.ContainsFunc(mounts, func(m mount.Mount) bool { return path.Clean(m.Target) == path.Join("/", dir) })
	})
	if len(paths) == 0 {
		return ""
	}
	return fmt.Sprintf("no mount covers the image's VOLUME %s, so data there is lost when a task is replaced", strings.Join(paths, ", "))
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

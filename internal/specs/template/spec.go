package template

import (
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// Expands reports whether nodes expand templates in a place of a container.
func Expands(c *swarm.ContainerSpec, at references.Place) bool {
	return at.Field == references.Environment || at.Field == references.Labels && labels.Parse(c.Labels).LabelTemplates
}

// Rewrite returns a container with the result of f for each text in which nodes expand templates. The place is zero for
// its host name and mounts. Rewrite changes nothing that c refers to.
func Rewrite(c *swarm.ContainerSpec, f references.Rewriter) *swarm.ContainerSpec {
	spec := swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: c}}
	out := references.Rewrite(spec, func(at references.Place, text string) string {
		if strings.Contains(text, "{{") && Expands(c, at) {
			return f(at, text)
		}
		return text
	}).TaskTemplate.ContainerSpec

	other := func(text string) string { return f(references.Place{}, text) }
	values := func(all map[string]string) map[string]string {
		all = maps.Clone(all)
		for key, text := range all {
			all[key] = other(text)
		}
		return all
	}

	out.Hostname, out.Mounts = other(out.Hostname), slices.Clone(out.Mounts)
	for i := range out.Mounts {
		m := &out.Mounts[i]
		m.Source, m.Target = other(m.Source), other(m.Target)
		if m.VolumeOptions == nil {
			continue
		}

		m.VolumeOptions = new(*m.VolumeOptions)
		m.VolumeOptions.Labels = values(m.VolumeOptions.Labels)
		if driver := m.VolumeOptions.DriverConfig; driver != nil {
			m.VolumeOptions.DriverConfig = new(*driver)
			m.VolumeOptions.DriverConfig.Options = values(driver.Options)
		}
	}

	return out
}

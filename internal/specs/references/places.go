package references

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// The fields that can have references, with their names in a Compose file.
const (
	Environment   = "environment"
	Entrypoint    = "entrypoint"
	Command       = "command"
	HealthCheck   = "healthcheck.test"
	Labels        = "labels"
	ServiceLabels = "deploy.labels"
)

// Place is one text of a service.
type Place struct {
	Field string
	// Key is the name of a variable or a label, or the index in a list.
	Key string
}

func (p Place) String() string { return p.Field + "." + p.Key }

// Rewriter returns the new text of a place.
type Rewriter func(at Place, text string) string

// Rewrite returns a spec with the result of f in each place. It changes nothing that spec refers to.
func Rewrite(spec swarm.ServiceSpec, f Rewriter) swarm.ServiceSpec {
	spec.Labels = f.Map(ServiceLabels, spec.Labels)
	if spec.TaskTemplate.ContainerSpec == nil {
		return spec
	}

	c := *spec.TaskTemplate.ContainerSpec
	spec.TaskTemplate.ContainerSpec = &c
	c.Command, c.Args = f.List(Entrypoint, c.Command), f.List(Command, c.Args)
	c.Labels = f.Map(Labels, c.Labels)

	c.Env = slices.Clone(c.Env)
	for i, entry := range c.Env {
		if name, value, isSet := strings.Cut(entry, "="); isSet {
			c.Env[i] = name + "=" + f(Place{Environment, name}, value)
		}
	}

	if c.Healthcheck != nil {
		c.Healthcheck = new(*c.Healthcheck)
		c.Healthcheck.Test = f.List(HealthCheck, c.Healthcheck.Test)
	}

	return spec
}

// List returns a copy of a field that is a list, with the results of f.
func (f Rewriter) List(field string, texts []string) []string {
	texts = slices.Clone(texts)
	for i, text := range texts {
		texts[i] = f(Place{field, strconv.Itoa(i)}, text)
	}

	return texts
}

// Map returns a copy of a field that is a map, with the results of f.
func (f Rewriter) Map(field string, texts map[string]string) map[string]string {
	texts = maps.Clone(texts)
	for key, text := range texts {
		texts[key] = f(Place{field, key}, text)
	}

	return texts
}

// Texts returns the texts of a spec by their places.
func Texts(spec swarm.ServiceSpec) map[Place]string {
	all := map[Place]string{}
	Rewrite(spec, func(at Place, text string) string {
		all[at] = text
		return text
	})

	return all
}

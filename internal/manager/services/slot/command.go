package slot

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// CommandSpec returns the spec of a job that runs a command once, like a task of the service. It has no ports and no
// aliases, so that it gets none of the service's connections.
func CommandSpec(serviceID string, service *swarm.ServiceSpec, command []string) *swarm.ServiceSpec {
	one := uint64(1)
	spec := &swarm.ServiceSpec{
		TaskTemplate: service.TaskTemplate,
		Mode:         swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: &one, TotalCompletions: &one}},
		EndpointSpec: &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR},
	}
	spec.Labels = map[string]string{labels.HookOf: serviceID} // not the stack's label, or a deploy would remove the job
	for _, name := range []string{labels.SecretEnv, labels.Link, labels.Author, labels.KeepData, labels.ShareData} {
		if value := service.Labels[name]; value != "" {
			spec.Labels[name] = value
		}
	}
	if masks := commandMasks(service, command); len(masks) > 0 {
		spec.Labels[labels.StackReferences] = masks.Label()
	}
	t, c := &spec.TaskTemplate, *service.TaskTemplate.ContainerSpec
	c.Labels = cluster.WithCopiesOf(service)
	if a := cluster.AuthorOf(service.Labels); a.Scoped() { // its volumes belong to the same part of the swarm
		c.Labels = maps.Collect(maps.All(c.Labels))
		maps.Copy(c.Labels, a.Selected(service.Labels))
		if stack := service.Labels[cluster.LabelStack]; stack != "" {
			c.Labels[cluster.LabelStack] = stack
		}
	}
	c.Args, c.Healthcheck = command, &container.HealthConfig{Test: []string{"NONE"}}
	t.ContainerSpec, t.RestartPolicy = &c, &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	t.Networks = slices.Clone(t.Networks)
	for i := range t.Networks {
		t.Networks[i].Aliases = nil
	}
	return spec
}

// commandMasks returns the masks of a job that runs a command like a task of a service. The command may be that of a hook.
func commandMasks(service *swarm.ServiceSpec, command []string) references.Masks {
	masks := references.MasksOf(service.Labels)
	if len(masks) == 0 {
		return nil
	}
	maps.DeleteFunc(masks, func(place, _ string) bool {
		return !strings.HasPrefix(place, references.Entrypoint+".") && !strings.HasPrefix(place, references.Labels+".")
	})

	own, masked := labels.Parse(service.Labels), labels.Parse(references.Mask(*service).Labels)
	for _, hook := range [][2][]string{{own.HookPre, masked.HookPre}, {own.HookPost, masked.HookPost}} {
		words, shown := hook[0], hook[1]
		if !slices.Equal(words, command) || slices.Equal(words, shown) {
			continue
		}

		for i := range words {
			mask := "…" // a value with spaces has become several words
			if len(shown) == len(words) {
				mask = shown[i]
			}
			masks[references.Place{Field: references.Command, Key: strconv.Itoa(i)}.String()] = mask
		}
	}

	return masks
}

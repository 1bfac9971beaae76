package access

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/references"
)

// The functions in this file put the names of a stack's variables in place of their values, for roles that hide data. The
// label labels.StackReferences says where those are.

func maskTask(t swarm.Task) swarm.Task {
	t.Spec = references.Mask(swarm.ServiceSpec{Annotations: t.Annotations, TaskTemplate: t.Spec}).TaskTemplate
	return t
}

func maskContainer(c container.InspectResponse) container.InspectResponse {
	masks := references.MasksOf(c.Config.Labels)
	if len(masks) == 0 {
		return c
	}

	config, mask := *c.Config, references.Rewriter(masks.Apply)
	config.Entrypoint, config.Cmd = mask.List(references.Entrypoint, config.Entrypoint), mask.List(references.Command, config.Cmd)
	config.Labels = mask.Map(references.Labels, config.Labels)
	if config.Healthcheck != nil {
		config.Healthcheck = new(*config.Healthcheck)
		config.Healthcheck.Test = mask.List(references.HealthCheck, config.Healthcheck.Test)
	}
	c.Config = &config

	if line := slices.Concat(config.Entrypoint, config.Cmd); len(line) > 0 {
		c.Path, c.Args = line[0], line[1:]
	}

	return c
}

func (r view) hideInSummary(c container.Summary) container.Summary {
	masks := references.MasksOf(c.Labels)
	if !r.id.HidesData() || len(masks) == 0 {
		return c
	}

	c.Labels = references.Rewriter(masks.Apply).Map(references.Labels, c.Labels)
	if masks.Covers(references.Entrypoint) || masks.Covers(references.Command) {
		c.Command = hidden
	}

	return c
}

// hideInProcesses cuts the arguments from a list of processes, since a shell puts the values of variables there.
func (r view) hideInProcesses(top container.TopResponse) container.TopResponse {
	if !r.id.HidesData() {
		return top
	}

	top.Processes = each(top.Processes, func(columns []string) []string {
		return each(columns, func(text string) string {
			if program, _, hasArguments := strings.Cut(text, " "); hasArguments {
				return program + " " + hidden
			}
			return text
		})
	})

	return top
}

// MaskEvent returns an event for a role that hides data. Its attributes have the labels of its container, and its
// action may have the command of a health check.
func MaskEvent(m events.Message) events.Message {
	masks := references.MasksOf(m.Actor.Attributes)
	if len(masks) == 0 {
		return m
	}

	m.Actor.Attributes = references.Rewriter(masks.Apply).Map(references.Labels, m.Actor.Attributes)
	if action, _, _ := strings.Cut(string(m.Action), ": "); action == string(events.ActionExecCreate) || action == string(events.ActionExecStart) {
		m.Action = events.Action(action + ": " + hidden)
	}

	return m
}

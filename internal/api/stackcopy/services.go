package stackcopy

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// The functions in this file choose what runs in an isolated copy.

// DropMigrations removes the jobs and hooks of a stack, so that its data stays as it was copied. The services that waited
// for a job wait for what that has waited for. A service that may end counts as a job if hasEnded holds for its name.
func DropMigrations(stack *compose.Stack, hasEnded func(service string) bool) {
	inherited := map[string][]compose.After{}
	isJob := func(s compose.Service) bool {
		return (compose.Job(&s.Spec) || s.OneShot && hasEnded(s.Spec.Name)) && !readiness.Scheduled(&s.Spec)
	}

	for i := range stack.Services { // each comes after those that it depends on
		s := &stack.Services[i]

		var after []compose.After
		for _, a := range s.After {
			if others, dropped := inherited[a.Service]; dropped {
				after = append(after, others...)
			} else {
				after = append(after, a)
			}
		}
		s.After = after

		if isJob(*s) {
			inherited[s.Name] = after
		}
		// It stays without tasks, as the model of a cleaning job or for its volumes.
		if isJob(*s) && (s.Spec.Labels[labels.HookPostCopy] != "" || !compose.Job(&s.Spec)) {
			s.OneShot, s.Spec.Mode = false, swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: new(uint64)}}
			delete(s.Spec.Labels, labels.JobTimeout)
		}

		for _, label := range []string{labels.HookPre, labels.HookPost, labels.HookOnCreate} {
			delete(s.Spec.Labels, label)
		}
		if s.Spec.Labels[labels.HookPostCopy] == "" {
			delete(s.Spec.Labels, labels.HookTimeout)
		}
	}

	stack.Services = slices.DeleteFunc(stack.Services, isJob)
}

// SetReplicas gives a replicated service a number of replicas. A scheduled one keeps its own.
func SetReplicas(s *compose.Service, replicas uint64) {
	if s.Spec.Mode.Replicated != nil && !readiness.Scheduled(&s.Spec) {
		s.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
	}
}

// LoadDumpsLike gives a service the commands for dumps that another spec has, which may have corrected them.
func LoadDumpsLike(s *compose.Service, other *swarm.ServiceSpec) {
	if other.Labels[labels.BackupLoadCommand] == "" {
		return
	}

	masks := maps.Collect(maps.All(references.MasksOf(s.Spec.Labels)))
	for _, label := range []string{labels.BackupCommand, labels.BackupLoadCommand} {
		place := references.Place{Field: references.ServiceLabels, Key: label}.String()
		s.Spec.Labels[label] = other.Labels[label]
		if mask, hasValues := references.MasksOf(other.Labels)[place]; hasValues {
			masks[place] = mask
			s.Spec.Labels[labels.StackReferences] = references.Masks(masks).Label()
		}
	}
}

// Reduce leaves running only the services for which needed holds, and those that they depend on. The others keep their
// volumes, and get no replicas.
func Reduce(stack *compose.Stack, needed func(*compose.Service) bool) {
	awaited := map[string]bool{}

	for i := range slices.Backward(stack.Services) { // dependents first
		s := &stack.Services[i]
		if !awaited[s.Name] && !needed(s) {
			s.After = nil
			if s.Spec.Mode.Global != nil {
				s.Spec.Mode = swarm.ServiceMode{Replicated: &swarm.ReplicatedService{}}
			}
			SetReplicas(s, 0)
			continue
		}

		for _, a := range s.After {
			awaited[a.Service] = true
		}
	}

	DropIdleDependencies(stack)
}

// DropIdleDependencies keeps services from waiting for those without replicas.
func DropIdleDependencies(stack *compose.Stack) {
	idle := map[string]bool{}

	for i := range stack.Services {
		s := &stack.Services[i]
		s.After = slices.DeleteFunc(s.After, func(a compose.After) bool { return idle[a.Service] })
		idle[s.Name] = !Runs(s)
	}
}

// Runs reports whether a service gets tasks when it is created.
func Runs(s *compose.Service) bool {
	r := s.Spec.Mode.Replicated
	return !readiness.Scheduled(&s.Spec) && (r == nil || r.Replicas == nil || *r.Replicas > 0)
}

// AddCleaning adds a job that runs a command like a task of the service at an index, once all that runs is healthy and
// all earlier jobs have completed. If secret is set, clients without the right to see values do not see the command.
func AddCleaning(stack *compose.Stack, at int, command []string, secret bool) {
	of := &stack.Services[at]
	job := Clone(&compose.Stack{Services: []compose.Service{*of}}).Services[0]
	job.Name, job.After = of.Name+"-post-copy", nil

	for i := range stack.Services {
		if s := &stack.Services[i]; Runs(s) {
			isJob := compose.Job(&s.Spec)
			job.After = append(job.After, compose.After{Service: s.Name, Healthy: !isJob, Completed: isJob})
		}
	}

	spec := &job.Spec
	spec.Name, spec.UpdateConfig, spec.RollbackConfig = compose.ServiceName(stack.Name, job.Name), nil, nil
	spec.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: new(uint64(1)), TotalCompletions: new(uint64(1))}}

	timeout := cmp.Or(spec.Labels[labels.HookTimeout], "10m")
	maps.DeleteFunc(spec.Labels, func(label, _ string) bool {
		return !slices.Contains([]string{compose.LabelStack, compose.LabelImage, labels.SecretEnv, labels.Link, labels.StackReferences}, label)
	})
	spec.Labels[labels.JobTimeout], spec.Labels[labels.HookCleans] = timeout, "true"

	if secret {
		masks := maps.Collect(maps.All(references.MasksOf(spec.Labels)))
		for i := range command {
			masks[references.Place{Field: references.Command, Key: strconv.Itoa(i)}.String()] = "…"
		}
		spec.Labels[labels.StackReferences] = references.Masks(masks).Label()
	}

	t := &spec.TaskTemplate
	t.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	t.ContainerSpec.Args, t.ContainerSpec.Healthcheck = command, &container.HealthConfig{Test: []string{"NONE"}}
	t.ContainerSpec.Labels, t.ContainerSpec.Hostname = cluster.WithCopiesOf(&of.Spec), ""
	for i := range t.Networks {
		t.Networks[i].Aliases = nil // it must not get the connections of its service
	}

	stack.Services = append(stack.Services, job)
}

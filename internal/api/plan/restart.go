package plan

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/statustext"
)

// Restarted returns the services of a restart: the named ones or, without names, all but the jobs.
func Restarted(have *State, stack string, named []string) (names []string, _ error) {
	if len(have.Services) == 0 {
		return nil, errs.NotFoundf("nothing found in stack: %s", stack)
	}

	for _, name := range named {
		s := cmp.Or(have.Service(compose.ServiceName(stack, name)), have.Service(name))
		if s == nil {
			return nil, errs.NotFoundf("stack %s has no service %.255s", stack, name)
		}
		names = append(names, s.Spec.Name)
	}

	for _, s := range have.Services {
		finished := have.Ended[s.ID] && have.OneShot(s.Spec.Name)
		isJob := compose.Job(&s.Spec) || readiness.Scheduled(&s.Spec)
		if len(named) == 0 && !isJob && !finished {
			names = append(names, s.Spec.Name)
		}
	}

	return slices.Compact(slices.Sorted(slices.Values(names))), nil
}

// restart plans a forced update of the services in p.Only. They have the order of the live content, and depend only on
// each other. One that lacks the volume of a kept path gets that instead.
func (p *Plan) restart(have *State) {
	candidates := slices.Clone(p.Stack.Services)
	for _, s := range have.Services {
		if p.Content.Service(s.Spec.Name) == nil {
			candidates = append(candidates, compose.Service{Spec: s.Spec})
		}
	}

	specs := have.Specs()
	getVolumes := KeepPaths(specs, have.Record)

	planned := map[string]bool{}           // by the names in the file
	passed := map[string][]compose.After{} // the dependencies of the other services
	for _, s := range candidates {
		var after []compose.After
		for _, a := range s.After {
			if planned[a.Service] {
				after = append(after, a)
			}
			after = append(after, passed[a.Service]...)
		}
		after = distinct(after)

		live := have.Service(s.Spec.Name)
		if live == nil || !p.covers(s.Spec.Name) {
			passed[s.Name] = after
			continue
		}

		planned[s.Name] = true
		s.Spec, s.After = live.Spec, after
		s.Spec.TaskTemplate.ForceUpdate++

		step := Step{Verb: skepapi.Update, Kind: skepapi.KindService, Name: s.Spec.Name, ID: live.ID, Version: live.Version, Service: &s, Why: "restarts"}
		if slices.Contains(getVolumes, s.Spec.Name) {
			// It waits for no other service, which might wait for a volume that is filled only after this one has stopped.
			s.Spec, s.After = *specs[slices.IndexFunc(specs, func(x *swarm.ServiceSpec) bool { return x.Name == live.Spec.Name })], nil
			step.Changes = specdiff.Compare(live.Spec, s.Spec, have.NetworkNames)
		}
		if Hooked(&s.Spec) && !p.RunJobs {
			step.Warning = "its hook is skipped (--run-jobs runs it)"
		}
		p.add(step)
	}
}

func distinct(all []compose.After) []compose.After {
	seen := map[compose.After]bool{}

	return slices.DeleteFunc(all, func(a compose.After) bool {
		repeated := seen[a]
		seen[a] = true
		return repeated
	})
}

// checkRestart returns an error if a restart would skip the hook that the last update of a service still waits for.
func (p *Plan) checkRestart(have *State) error {
	for _, s := range p.Steps {
		u := have.Service(s.Name).UpdateStatus
		if !p.RunJobs && statustext.ReasonOfUpdate(u).AtHook() && u.CompletedAt == nil && statustext.ReasonOfUpdate(u) != statustext.HookRuns {
			return errs.Conflictf("service %s: its last update has not got past its hook: add --run-jobs, or roll back first", s.Name)
		}
	}

	return nil
}

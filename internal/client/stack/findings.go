package stack

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// findings collects what the user of a deploy must hear or decide, so that each is shown once.
type findings struct {
	warnings []string
	accepted []cluster.DeployRisk
	// decide returns the risks that the user accepts, or an error that stops the deploy. If it is nil, none is accepted.
	decide func(context.Context, []cluster.DeployRisk) ([]cluster.DeployRisk, error)
}

func (f *findings) warn(text string) {
	if text = strings.TrimSpace(sanitize.Text(text)); !slices.Contains(f.warnings, text) {
		f.warnings = append(f.warnings, text)
	}
}

// flush prints the warnings so far.
func (f *findings) flush(out *streams.Out) {
	for _, w := range f.warnings {
		fmt.Fprintln(out, painter(out).in(yellow, "Warning:"), w)
	}
	f.warnings = nil
}

// open returns the risks of a plan that are not accepted.
func (f *findings) open(p *deploy.Plan) []cluster.DeployRisk {
	return slices.DeleteFunc(slices.Clone(p.Risks), func(r cluster.DeployRisk) bool { return slices.ContainsFunc(f.accepted, r.Is) })
}

// review passes the open risks of a plan to decide, and records those that are accepted.
func (f *findings) review(ctx context.Context, p *deploy.Plan) error {
	if f.decide == nil || len(f.open(p)) == 0 {
		return nil
	}
	accepted, err := f.decide(ctx, f.open(p))
	if err == nil {
		f.accepted = append(f.accepted, accepted...)
	}
	return err
}

// riskError refuses a deploy for its risks.
type riskError []cluster.DeployRisk

func (e riskError) Error() string {
	return "nothing was changed, because of these risks:" + riskLines(e)
}

func riskLines(all []cluster.DeployRisk) (lines string) {
	for _, r := range all {
		lines += "\n  " + sanitize.Line(r.String())
	}
	return lines
}

// decideByHand makes a command refuse risks if it is strict, and ask about them on a terminal. Without a terminal, the
// deploy goes on and the risks stay open.
func (f *runFlags) decideByHand(docker command.Cli, strict bool) {
	f.decide = func(ctx context.Context, risks []cluster.DeployRisk) ([]cluster.DeployRisk, error) {
		switch {
		case strict:
			return nil, riskError(risks)
		case f.yes, f.confirm: // --confirm prints the plan with its risks, and asks then
			return risks, nil
		case f.dryRun, !docker.In().IsTerminal(), !docker.Out().IsTerminal():
			return nil, nil
		}
		return risks, Ask(ctx, docker, "This has risks:"+riskLines(risks)+"\nContinue?")
	}
}

// findRisks reads what Plan.FindRisks needs, and calls it. unset has the variables that the files use and nothing sets.
func findRisks(ctx context.Context, api client.APIClient, p *deploy.Plan, have *deploy.State, unset []string) error {
	if !p.Changes() {
		return nil
	}
	var visited []string // the services whose sites have had requests recently
	changesRoutes := slices.ContainsFunc(p.Steps, func(s deploy.Step) bool {
		live := have.Service(s.Name)
		return s.Kind == deploy.KindService && live != nil && route.Meant(live.Spec.Labels) &&
			(s.Verb == deploy.Remove || s.Verb == deploy.Update && !maps.Equal(route.Labels(live.Spec.Labels), route.Labels(s.Service.Spec.Labels)))
	})
	if changesRoutes {
		for _, s := range routedServices(ctx, api) {
			if s.Requests != nil {
				visited = append(visited, s.Name)
			}
		}
	}
	changesMounts := slices.ContainsFunc(p.Steps, func(s deploy.Step) bool {
		addsOrRemovesService := s.Kind == deploy.KindService && s.Verb != deploy.Keep && s.Verb != deploy.Update
		return addsOrRemovesService ||
			slices.ContainsFunc(s.Changes, func(c deploy.Change) bool { return strings.HasPrefix(c.Field, "volumes.") })
	})
	if changesMounts {
		if err := have.ReadData(ctx, api, p.Stack.Name); err != nil {
			return err
		}
	}
	p.FindRisks(have, visited, unset)
	return nil
}

// routedServices returns the services that the gateway serves. It returns none if there is no gateway, or no answer.
func routedServices(ctx context.Context, api client.APIClient) []skepapi.RoutedService {
	var status skepapi.GatewayStatus
	if rawapi.GetJSON(ctx, api, "/skep/gateway", &status) != nil || !status.Enabled {
		return nil
	}
	return status.Services
}

// noteSum returns the checksum by which Revision.Notes records a line of Stack.Translations for an object.
func noteSum(object, line string) string { return deploy.ConfigSum([]byte(object + "\n" + line)) }

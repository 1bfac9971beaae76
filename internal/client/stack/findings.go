package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// findings collects what the user of a deploy must hear or decide, so that each is shown once.
type findings struct {
	warnings []string
	printed  int // how many of warnings
	accepted []cluster.Risk
	// decide returns the risks that the user accepts, or an error that stops the deploy. If it is nil, none is accepted.
	decide func(context.Context, []cluster.Risk) ([]cluster.Risk, error)
}

func (f *findings) warn(text string) {
	if text = strings.TrimSpace(sanitize.Text(text)); !slices.Contains(f.warnings, text) {
		f.warnings = append(f.warnings, text)
	}
}

// flush prints the warnings so far.
func (f *findings) flush(out *streams.Out) {
	for _, w := range f.warnings[f.printed:] {
		fmt.Fprintln(out, painter(out).in(yellow, "Warning:"), w)
	}
	f.printed = len(f.warnings)
}

// review passes the risks that are not accepted yet to decide, and records its answer.
func (f *findings) review(ctx context.Context, risks []cluster.Risk) error {
	open := cluster.OpenRisks(risks, f.accepted)
	if f.decide == nil || len(open) == 0 {
		return nil
	}

	accepted, err := f.decide(ctx, open)
	if err == nil {
		f.accepted = append(f.accepted, accepted...)
	}
	return err
}

// riskError refuses a deploy for its risks.
type riskError []cluster.Risk

func (e riskError) Error() string {
	return "nothing was changed, because of these risks:" + revision.RiskLines(e)
}

// decideByHand makes a command refuse risks if it is strict, and ask about them on a terminal. Without a terminal, a risk
// to data stops it, unless it is a remedy, as a rollback is. The loss of a database in a container stops that too.
// Other risks only become warnings.
func (f *runFlags) decideByHand(docker command.Cli, strict, remedy bool) {
	f.decide = func(ctx context.Context, risks []cluster.Risk) ([]cluster.Risk, error) {
		switch {
		case strict:
			return nil, riskError(risks)
		case f.confirm, f.yes && f.dryRun: // the plan is printed with its risks, and --confirm asks then
			return risks, nil
		case f.yes:
			for _, risk := range risks {
				f.warn(risk.String())
			}
			f.flush(docker.Err()) // while the user can still interrupt
			return risks, nil
		case f.dryRun:
			return nil, nil
		case docker.In().IsTerminal() && docker.Out().IsTerminal():
			return risks, Ask(ctx, docker, "This has risks:"+revision.RiskLines(risks)+"\nContinue?")
		case slices.ContainsFunc(risks, func(r cluster.Risk) bool { return r.OfData() && !remedy || r.Code == cluster.DataInContainer }):
			return nil, fmt.Errorf("%w\nIf that is intended, add --yes", riskError(risks))
		}
		return nil, nil
	}
}

// routedServices returns the services that the gateway serves. It returns none if there is no gateway, or no answer.
func routedServices(ctx context.Context, api client.APIClient) []skepapi.RoutedService {
	var status skepapi.GatewayStatus
	if rawapi.GetJSON(ctx, api, "/skep/gateway", &status) != nil || !status.Enabled {
		return nil
	}
	return status.Services
}

// noteSum returns the checksum by which Content.Notes records a line of Stack.Translations for an object.
func noteSum(object, line string) string { return revision.ConfigSum([]byte(object + "\n" + line)) }

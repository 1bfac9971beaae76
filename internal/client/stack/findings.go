package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/spf13/pflag"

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

// hint says how to accept the risks.
func (e riskError) hint() string {
	var flags []string
	for _, r := range e {
		if flag := "--accept " + string(r.Code); !slices.Contains(flags, flag) {
			flags = append(flags, flag)
		}
	}

	return "If that is intended, add " + strings.Join(flags, " ")
}

// riskCodes is the value of the flag --accept.
type riskCodes []cluster.RiskCode

// Set implements pflag.Value.
func (c *riskCodes) Set(list string) error {
	for code := range strings.SplitSeq(list, ",") {
		if !slices.Contains(cluster.RiskCodes(), cluster.RiskCode(code)) {
			return fmt.Errorf("no risk has the code %.64q: the codes are %s", code, new(riskCodes(cluster.RiskCodes())))
		}

		*c = append(*c, cluster.RiskCode(code))
	}

	return nil
}

// String implements pflag.Value.
func (c *riskCodes) String() string {
	var all []string
	for _, code := range *c {
		all = append(all, string(code))
	}

	return strings.Join(all, ", ")
}

// Type implements pflag.Value.
func (*riskCodes) Type() string { return "code" }

// addAccepting adds the flags that accept risks. yesUsage describes --yes.
func (f *runFlags) addAccepting(flags *pflag.FlagSet, yesUsage string) {
	flags.BoolVarP(&f.yes, "yes", "y", false, yesUsage)
	flags.Var(&f.acceptedCodes, "accept", "Accept the risks with this code, such as login-removed")
}

// decideByHand lets --accept accept risks. The others are refused if the command is strict, and asked about on a
// terminal. Without a terminal, those that stop a revision with the cause are refused, and the rest become warnings.
func (f *runFlags) decideByHand(docker command.Cli, strict bool, cause cluster.Cause) {
	f.decide = func(ctx context.Context, risks []cluster.Risk) ([]cluster.Risk, error) {
		var accepted, open riskError
		for _, r := range risks {
			if slices.Contains(f.acceptedCodes, r.Code) || f.yes && !strict {
				accepted = append(accepted, r)
			} else {
				open = append(open, r)
			}
		}
		stopping := slices.DeleteFunc(slices.Clone(open), func(r cluster.Risk) bool { return !r.Stops(cause) })

		switch {
		case strict && len(open) > 0:
			return nil, fmt.Errorf("%w\n%s", open, open.hint())
		case f.confirm: // the plan is printed with its risks before the question
			return risks, nil
		case f.dryRun:
			return accepted, nil
		case len(open) > 0 && docker.In().IsTerminal() && docker.Out().IsTerminal():
			return risks, Ask(ctx, docker, "This has risks:"+revision.RiskLines(risks)+"\nContinue?")
		case len(stopping) > 0:
			return nil, fmt.Errorf("%w\n%s", open, stopping.hint())
		}

		for _, risk := range accepted {
			f.warn(risk.String())
		}
		if len(accepted) > 0 {
			f.flush(docker.Err()) // while the user can still interrupt
		}

		return accepted, nil
	}
}

// routedServices returns the services that the gateway serves, and none if there is no gateway. It warns if that is not
// known.
func (r *rollout) routedServices(ctx context.Context) []skepapi.RoutedService {
	var status skepapi.GatewayStatus
	if err := rawapi.GetJSON(ctx, r.plan.api, "/skep/gateway", &status); err != nil {
		r.warn("the URLs and certificates of the stack were not checked: " + Message(err))
		return nil
	}
	if !status.Enabled {
		return nil
	}

	return status.Services
}

// noteSum returns the checksum by which Content.Notes records a line of Stack.Translations for an object.
func noteSum(object, line string) string { return revision.ConfigSum([]byte(object + "\n" + line)) }

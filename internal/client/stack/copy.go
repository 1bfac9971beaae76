package stack

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/days"
)

const copyLong = `Give a stack the data of another

SOURCE keeps running. If the stack NAME exists, it keeps its code, values and host
names, and restarts with its migrations. Its present data is set aside.

Otherwise NAME is created as an isolated copy, with the code and values of SOURCE.
It has no way out, no host names, no schedules and no backups. 'skep exec' and
'skep port-forward' reach it.

If a service of SOURCE has the label skep.hook.post-copy, that command removes
personal data before NAME gets the copy.

The exit codes are those of 'skep stack deploy'.`

func copyCommand(docker command.Cli) *cobra.Command {
	var run runFlags
	var until string
	cmd := &cobra.Command{
		Use: "copy [OPTIONS] SOURCE NAME", Short: "Give a stack the data of another", Long: copyLong, Args: dockercli.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			s := skepapi.Submission{Cause: cluster.ByCopy, From: args[0]}
			if s.Time, err = days.ParseUntil(until, time.Now()); err != nil {
				return err
			}

			return run.submitFrom(cmd.Context(), docker, args[1], s)
		},
	}

	flags := cmd.Flags()
	flags.StringVar(&until, "time", "", `Copy the newest backups up to this time in UTC ("2026-03-01 12:00"), or at least this old ("24h")`)
	flags.BoolVar(&run.dryRun, "dry-run", false, "Print what would change, and change nothing")
	run.addAccepting(flags, "Do not ask before the data of NAME is replaced, and accept the risks")
	flags.BoolVarP(&run.quiet, "quiet", "q", false, "Suppress progress output")
	flags.DurationVar(&run.timeout, "timeout", 0, "Maximum time to wait until the services are ready; 0 for no limit")
	run.addFormat(flags)

	return cmd
}

// submitFrom carries out a copy or a promotion into a stack.
func (f *runFlags) submitFrom(ctx context.Context, docker command.Cli, stack string, s skepapi.Submission) error {
	if err := cmp.Or(checkName(s.From), checkName(stack)); err != nil {
		return err
	}
	docker, err := f.withFormat(docker)
	if err != nil {
		return err
	}

	f.decideByHand(docker, false /* strict */, s.Cause)
	defer f.flush(docker.Err())

	announced := false
	return f.carryOut(rawapi.KeepConnections(ctx), docker, func(ctx context.Context) (*Deployment, error) {
		d, err := newDeployment(ctx, docker.Client(), stack, s)
		if err != nil {
			return nil, err
		}
		if err := d.refusal(); err != nil {
			return nil, err
		}

		if s.Cause == cluster.ByPromotion { // what the user has seen must not be replaced by a later deploy
			s.FromRevision, d.request.FromRevision = d.From.Number, d.From.Number
		}
		if !announced && !f.quiet {
			announce(docker.Out(), d)
		}
		announced = true

		return d, f.review(ctx, d.Risks)
	})
}

// announce says what a copy or a promotion takes from its source.
func announce(w io.Writer, d *Deployment) {
	switch {
	case d.request.Cause == cluster.ByPromotion:
		fmt.Fprintf(w, "Stack %s gets revision %d of %s.\n", d.Stack, d.From.Number, d.From.Stack)
	case d.Closed:
		fmt.Fprintf(w, "Stack %s becomes an isolated copy of %s.\n", d.Stack, d.From.Stack)
	default:
		fmt.Fprintf(w, "Stack %s gets the data of %s.\n", d.Stack, d.From.Stack)
	}

	for _, line := range d.Copied {
		fmt.Fprintln(w, " ", sanitize.Line(line))
	}
}

// summarizeCopy prints the last line of a copy that serves.
func summarizeCopy(w io.Writer, r *cluster.Revision, services int) {
	text := fmt.Sprintf("Stack %s runs on a %s: %s", r.Stack, revision.Title(r), english.Count(services, "service"))
	if r.Cause == cluster.ByCopy {
		text += ", isolated. Remove it with: skep stack rm --volumes " + r.Stack
	} else if r.Cause == cluster.ByRestart {
		text += ". To go back, find the newest volumes " + r.Stack + "_*" + cluster.AsideMark + "* with 'skep volume ls --nodes', " +
			"and run 'skep volume move --existing VOLUME NODE' for each"
	}

	fmt.Fprintln(w, sanitize.Line(text))
}

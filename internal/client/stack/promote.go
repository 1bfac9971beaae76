package stack

import (
	"context"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

const promoteLong = `Run the live revision of one stack in another

TO gets the images and files that FROM has tested, and nothing is built. It keeps
its own values, secrets, host names and ports. Migrations, backups, checks and
the automatic rollback are those of a deploy.

It is refused if an image was built with a value in which the two differ.

The exit codes are those of 'skep stack deploy'.`

func promoteCommand(docker command.Cli) *cobra.Command {
	var run runFlags
	s := skepapi.Submission{Cause: cluster.ByPromotion}
	cmd := &cobra.Command{
		Use: "promote [OPTIONS] FROM TO", Short: "Run the live revision of one stack in another", Long: promoteLong, Args: dockercli.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if run.sendAuth {
				return errs.Invalidf("a promotion has no option --with-registry-auth: it uses the logins that the two stacks have")
			}

			s.From = args[0]
			return run.submitFrom(cmd.Context(), docker, args[1], s)
		},
	}

	flags := cmd.Flags()
	run.add(flags)
	flags.Lookup("with-registry-auth").Hidden = true
	run.addAccepting(flags, "Accept the risks")
	flags.BoolVar(&s.OwnRights, "own-rights", false, "Apply a limited client's revision with your rights; check it with --dry-run first")

	return cmd
}

// storedStack returns the stack that a revision runs, or nil if that cannot be read. Only the output depends on it.
func storedStack(ctx context.Context, api client.APIClient, r *cluster.Revision) *compose.Stack {
	found, err := api.ConfigInspect(ctx, r.ConfigID, client.ConfigInspectOptions{})
	if err != nil {
		return nil
	}

	content, _ := revision.Parse(found.Config)

	return content.Stack
}

package stack

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/errs"
)

func configCommand(docker command.Cli, read Reader) *cobra.Command {
	src := sourceFlags{reader: read}
	var dockerfile bool
	cmd := &cobra.Command{
		Use: "config [OPTIONS]", Short: "Outputs the final config file, after doing merges and interpolations",
		Args: dockercli.NoArgs, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			project, err := src.loadConfig(cmd.Context(), callerOf(docker))
			if err != nil {
				return err
			}
			if dockerfile {
				return printDockerfile(docker.Out(), project)
			}

			printNotes(callerOf(docker), project)
			text, err := project.YAML()
			if err != nil {
				return err
			}
			_, err = docker.Out().Write(text)
			return err
		},
	}
	src.add(cmd.Flags())
	cmd.Flags().BoolVar(&src.Literal, "skip-interpolation", false, "Skip interpolation and output only merged config")
	cmd.Flags().BoolVar(&dockerfile, "dockerfile", false, "Print the Dockerfile that skep generates for a project that has none")
	return cmd
}

func printDockerfile(out io.Writer, project compose.Files) error {
	stack, err := project.Stack(cmp.Or(project.Name(), "stack"))
	if err != nil {
		return err
	}
	if stack.Recipe == nil {
		return errs.NotFoundf("no Dockerfile is generated, since the project has its own or a Compose file")
	}

	_, err = io.WriteString(out, stack.Recipe.Dockerfile)
	return err
}

// configWait is how long `stack config` waits for the stored values.
const configWait = 5 * time.Second

// loadConfig is load with the stack's variables, if a swarm answers. Secrets keep the sources that the files name.
func (f *sourceFlags) loadConfig(ctx context.Context, user caller) (compose.Files, error) {
	if f.Literal {
		return f.load(ctx, user, "")
	}
	name, err := f.projectName(ctx, user)
	if err != nil {
		return nil, err
	} else if name == "" {
		return f.load(ctx, user, "")
	}
	f.Name = name
	waitCtx, cancel := context.WithTimeout(ctx, configWait)
	defer cancel()
	if stored, err := readStored(waitCtx, user.api, name); err == nil {
		f.Stored = stored
		f.Stored.Secrets = nil
		f.Running = sync.OnceValue(func() compose.Running { return running(factsOf(waitCtx, user.api, name)) })
		f.Stored.Follows = false // nothing is deployed, so the warning that the next commit replaces it does not apply
	} else if waitCtx.Err() != nil && ctx.Err() == nil {
		fmt.Fprintf(user.notes, "The swarm does not answer, so the variables that it stores for %s are not used.\n", name)
	}
	return f.loadWithValues(ctx, user, "", name)
}

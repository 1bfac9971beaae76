package stack

import (
	"cmp"
	"context"
	"fmt"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

const redeployLong = `Deploy a commit of a stack that follows git

Without TAG or COMMIT, this deploys the newest commit of the branch again, which
undoes changes and rollbacks by hand. --current applies what 'skep stack set' has
changed to the commit that should run, and so keeps a rollback.

An image is built only if its source has changed. --build builds all again, on
the newest version of their base images, and so does the push of an empty commit.

The next push replaces a tag or commit, unless the stack is paused. The exit
code is 2 if the commit is not deployed.`

func redeployCommand(docker command.Cli) *cobra.Command {
	w := runWaiter{docker: docker}
	var current, rebuild bool
	cmd := &cobra.Command{
		Use: "redeploy [OPTIONS] STACK [TAG|COMMIT]", Short: "Deploy a commit of a stack that follows git", Long: redeployLong,
		Args: dockercli.RequiresRangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if w.docker, err = w.withFormat(docker); err != nil {
				return err
			}

			ctx, ref := cmd.Context(), cmp.Or(args[1:]...)
			switch w.stack = args[0]; {
			case len(args) == 2 && (current || ref == ""):
				return errs.Invalidf("name a tag or commit, or use --current")
			case current || ref != "":
				request := skepapi.CommitRequest{Ref: ref, Rebuild: rebuild}
				err = callStack(ctx, docker, "POST", w.stack, "commit", request, nil)
			default:
				err = redeployHead(ctx, docker, w.stack, rebuild)
			}
			if err != nil {
				return err
			}
			return w.await(ctx, skepapi.GitStatus{})
		},
	}
	w.addFlags(cmd.Flags())
	w.addFormat(cmd.Flags())
	cmd.Flags().BoolVar(&current, "current", false, "Deploy the commit that should run, also after a rollback, with the present values")
	cmd.Flags().BoolVar(&rebuild, "build", false, "Build all images again, on the newest version of their base images")
	return cmd
}

// redeployHead asks for the newest commit of a stack's branch, and says if that replaces another one.
func redeployHead(ctx context.Context, docker command.Cli, stack string, rebuild bool) error {
	all, _ := gitStatuses(ctx, docker.Client()) // the next call reports the error
	st := findStatus(all, stack)

	route := "redeploy"
	if rebuild {
		route += "?build=1"
	}
	if err := callStack(ctx, docker, "POST", stack, route, nil, nil); err != nil {
		return err
	}

	if st.Wanted != "" && st.Wanted != newestHead(st) {
		fmt.Fprintf(docker.Err(), "This ends any rollback, and replaces commit %.7s.\n", st.Wanted)
	}

	return nil
}

// newestHead returns the last commit that was run as the head of the branch, or "".
func newestHead(st skepapi.GitStatus) (commit string) {
	for _, r := range st.Runs {
		if wasHead := r.Commit.Ref == ""; wasHead {
			commit = r.Commit.ID
		}
	}
	return commit
}

func callStack(ctx context.Context, docker command.Cli, method, stack, route string, in, out any) error {
	if err := checkName(stack); err != nil {
		return err
	}
	return rawapi.CallJSON(ctx, docker.Client(), method, pathOf(stack, route), in, out)
}

// requestCommand returns a command that sends one request about a stack, and then prints done, a format
// whose argument is the stack's name.
func requestCommand(docker command.Cli, name, short, method, route, done string) *cobra.Command {
	return &cobra.Command{
		Use: name + " STACK", Short: short, Args: dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			err := callStack(cmd.Context(), docker, method, args[0], route, nil, nil)
			if err == nil {
				fmt.Fprintf(docker.Out(), done+"\n", args[0])
			}
			return err
		},
	}
}

func pauseCommand(docker command.Cli) *cobra.Command {
	return requestCommand(docker, "pause", "Stop deploying the new commits of a stack", "POST", "pause",
		"Stack %s deploys no new commits until 'skep stack resume %[1]s'. Its services keep running.")
}

func resumeCommand(docker command.Cli) *cobra.Command {
	return requestCommand(docker, "resume", "Deploy the new commits of a paused stack again", "DELETE", "pause",
		"Stack %s follows its branch again.")
}

func cancelCommand(docker command.Cli) *cobra.Command {
	return requestCommand(docker, "cancel", "Cancel the build or deploy of a stack; a running migration ends first", "POST", "cancel",
		"Cancelled. A migration that has begun runs to its end. 'skep stack history %s' shows what runs now.")
}

func acceptCommand(docker command.Cli) *cobra.Command {
	w := runWaiter{docker: docker}
	cmd := &cobra.Command{
		Use: "accept [OPTIONS] STACK", Short: "Accept the risks of a blocked revision, and deploy it",
		Args: dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var r cluster.Revision
			if err := callStack(cmd.Context(), docker, "POST", args[0], "accept", nil, &r); err != nil {
				return err
			}
			fmt.Fprintln(docker.Out(), "Accepted:"+revision.RiskLines(r.Blocked))
			if w.detach {
				return nil
			}

			ctx := rawapi.KeepConnections(cmd.Context())
			limited, cancel := w.withTimeout(ctx)
			defer cancel()
			defer w.flush(docker.Err())

			accepted := newRollout(&w.runFlags, docker, &Deployment{Plan: skepapi.Plan{Stack: args[0]}, api: docker.Client()})
			accepted.number = r.Number
			if have, err := revision.Read(ctx, docker.Client(), args[0]); err == nil { // only for the summary
				accepted.plan.target = cmp.Or(have.Content(r.ConfigID), &revision.Content{}).Stack
			}
			return accepted.finish(limited, ctx)
		},
	}
	w.addFlags(cmd.Flags())
	return cmd
}

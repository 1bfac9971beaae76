package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/statustext"
)

const restartLong = `Restart the services of a stack

Each service replaces its tasks as in an update, after those that it depends on.
Services that have ended start again. Jobs and finished one-shot services run
only if they are named, and hooks only with --run-jobs. A running migration
ends first.

The exit code is 0 if the services are ready, 1 if the restart was refused, and
2 if they were restarted but are not ready.`

func restartCommand(docker command.Cli) *cobra.Command {
	var run runFlags
	var hooks bool
	cmd := &cobra.Command{
		Use: "restart [OPTIONS] STACK [SERVICE...]", Short: "Restart the services of a stack", Long: restartLong,
		Args: dockercli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkName(args[0]); err != nil {
				return err
			}
			return notServing(run.restart(cmd.Context(), docker, args[0], args[1:], hooks))
		},
	}
	cmd.Flags().BoolVarP(&run.detach, "detach", "d", false, "Wait only for the services that others depend on")
	cmd.Flags().BoolVarP(&run.quiet, "quiet", "q", false, "Suppress progress output")
	cmd.Flags().DurationVar(&run.timeout, "timeout", readiness.DefaultTimeout, "Maximum time to wait until the services are ready; 0 for no limit")
	cmd.Flags().BoolVar(&hooks, "run-jobs", false, "Run the hooks of the services")
	return cmd
}

// restart forces an update of services. It stores no revision, and a deploy does not compare the changed field.
func (f *runFlags) restart(ctx context.Context, docker command.Cli, stack string, named []string, hooks bool) error {
	ctx, cancel := f.withTimeout(ctx)
	defer cancel()
	have, steps, err := awaitRestart(ctx, docker, stack, named)
	if err != nil {
		return err
	}
	w := deploy.NewWatcher(docker.Client(), stack, have)
	show := newProgress(docker, f.quiet)
	var names []string
	for len(steps) > 0 {
		i, err := w.AwaitNext(ctx, steps, func(awaited []string) error {
			show.show(w, awaited)
			return nil
		})
		if show.clear(); err != nil {
			return err
		}
		name := steps[i].Name
		fmt.Fprintln(docker.Out(), "Restarting service", name)
		if err := restartService(ctx, docker, name, hooks); err != nil {
			return fmt.Errorf("service %s: %w", name, err)
		}
		names, steps = append(names, name), slices.Delete(steps, i, i+1)
	}
	if f.detach {
		return nil
	}
	if err = w.AwaitServing(ctx, names, true /* changed */, show.show); err == nil && !f.quiet {
		fmt.Fprintf(docker.Out(), "Stack %s: %s restarted\n", stack, english.Count(len(names), "service"))
	}
	return err
}

// awaitRestart waits until a restart would interrupt no running hook or job, and returns its steps.
func awaitRestart(ctx context.Context, docker command.Cli, stack string, named []string) (have *deploy.State, steps []deploy.Step, err error) {
	awaited := "" // describes that hook or job, such as "the job migrate"
	err = poll.Until(ctx, 2*time.Second, func() (_ bool, err error) {
		if have, err = deploy.Read(ctx, docker.Client(), stack); err != nil {
			return false, err
		} else if steps, err = planRestart(have, stack, named); err != nil {
			return false, err
		} else if err = have.ReadData(ctx, docker.Client(), stack); err != nil {
			return false, err
		}
		plan := deploy.Plan{Stack: cmp.Or(have.Newest().Stack, &compose.Stack{Name: stack}), Steps: steps}
		running := plan.Endangered(have)
		if running != "" && running != awaited {
			fmt.Fprintln(docker.Err(), "Waiting for", sanitize.Line(running))
		}
		awaited = running
		return running == "", nil
	})
	if err != nil && ctx.Err() != nil && awaited != "" {
		err = errs.Conflictf("nothing was restarted, because %s is still running", awaited)
	}
	return have, steps, err
}

// restartService forces an update of one service.
func restartService(ctx context.Context, docker command.Cli, name string, runHooks bool) error {
	r, err := docker.Client().ServiceInspect(ctx, name, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}
	s := &r.Service
	s.Spec.TaskTemplate.ForceUpdate++
	if runHooks || !deploy.Hooked(&s.Spec) {
		_, err = docker.Client().ServiceUpdate(ctx, s.ID, client.ServiceUpdateOptions{Version: s.Version, Spec: s.Spec})
		return err
	} else if u := s.UpdateStatus; statustext.ReasonOfUpdate(u).AtHook() && u.CompletedAt == nil {
		return errs.Conflictf("its last update has not got past its hook: add --run-jobs, or roll back first")
	}
	fmt.Fprintln(docker.Out(), "  its hook is skipped (--run-jobs runs it)")
	return deploy.UpdateWithoutHooks(ctx, docker.Client(), s, s.Spec)
}

// planRestart returns steps for the named services or, without names, for all but the jobs. They have the order of the
// last deploy, and depend only on each other.
func planRestart(have *deploy.State, stack string, named []string) (steps []deploy.Step, err error) {
	if len(have.Services) == 0 {
		return nil, errs.NotFoundf("nothing found in stack: %s", stack)
	}
	selected := map[string]bool{}
	for _, name := range named {
		if scoped := compose.ServiceName(stack, name); have.Service(scoped) != nil {
			name = scoped
		} else if have.Service(name) == nil {
			return nil, errs.NotFoundf("stack %s has no service %s", stack, name)
		}
		selected[name] = true
	}
	var candidates []compose.Service
	if n := len(have.Revisions); n > 0 {
		candidates = slices.Clone(have.Revisions[n-1].Stack.Services)
	}
	for _, s := range have.Services {
		candidates = append(candidates, compose.Service{Spec: s.Spec}) // for those that the revision lacks
		if len(named) == 0 && !compose.Job(&s.Spec) && !readiness.Scheduled(&s.Spec) && !(have.Ended[s.ID] && have.OneShot(s.Spec.Name)) {
			selected[s.Spec.Name] = true
		}
	}
	planned, passed := map[string]bool{}, map[string][]compose.After{} // passed has the dependencies of the other services
	for _, s := range candidates {
		var after []compose.After
		seen := map[compose.After]bool{}
		add := func(a compose.After) {
			if !seen[a] {
				seen[a] = true
				after = append(after, a)
			}
		}
		for _, a := range s.After {
			if planned[compose.ServiceName(stack, a.Service)] {
				add(a)
			}
			for _, indirect := range passed[a.Service] {
				add(indirect)
			}
		}
		if s.After = after; !selected[s.Spec.Name] {
			passed[s.Name] = after
		} else if !planned[s.Spec.Name] {
			steps = append(steps, deploy.Step{Verb: deploy.Update, Kind: deploy.KindService, Name: s.Spec.Name, Service: &s})
			planned[s.Spec.Name] = true
		}
	}
	return steps, nil
}

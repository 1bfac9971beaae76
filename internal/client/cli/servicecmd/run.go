package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/container"
	"github.com/docker/cli/opts"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	taskInterval  = 100 * time.Millisecond
	maxPending    = 30 * time.Second // for a task without a node
	renewInterval = cluster.OneOffLease / 4
)

const runLong = `Run a one-off command with the settings of a service

The command runs once, in a new container with the service's image, variables,
secrets and networks. It gets none of the service's connections, and its kept
volumes only with --volumes, unless they are known to be safe to share. The
service itself need not be running.

The exit code is that of the command, or 125 if it could not run to its end.`

func runCommand(docker command.Cli) *cobra.Command {
	var req skepapi.RunRequest
	var entrypoint string
	env := opts.NewListOpts(opts.ValidateEnv)
	cmd := &cobra.Command{
		Use: "run [OPTIONS] SERVICE [COMMAND] [ARG...]", Short: "Run a one-off command with the settings of a service", Long: runLong,
		Example: "skep service run shop_web ./manage.py migrate\nskep service run -it shop_web sh",
		Args:    dockercli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Args, req.Env = args[1:], env.GetSlice()
			if cmd.Flags().Changed("entrypoint") {
				req.Entrypoint = []string{entrypoint}
			}
			if !cmd.Flags().Changed("interactive") {
				req.Stdin = !docker.In().IsTerminal() && !req.TTY && !req.Detach
			}
			err := runOneOff(cmd.Context(), docker, args[0], req)
			if err != nil && !errors.As(err, new(dockercli.StatusError)) {
				err = dockercli.StatusError{StatusCode: exitcode.NotRun, Status: sanitize.Text(err.Error())}
			}
			return cmp.Or(context.Cause(cmd.Context()), err)
		},
	}
	flags := cmd.Flags()
	flags.SetInterspersed(false)
	flags.BoolVarP(&req.Stdin, "interactive", "i", false, "Pass standard input to the command (default: if it is a pipe or a file)")
	flags.BoolVarP(&req.TTY, "tty", "t", false, "Allocate a pseudo-TTY")
	flags.BoolVarP(&req.Detach, "detach", "d", false, "Run the command in the background, and print the name of its job")
	flags.VarP(&env, "env", "e", "Set environment variables")
	flags.StringVarP(&req.User, "user", "u", "", `Username or UID (format: "<name|uid>[:<group|gid>]")`)
	flags.StringVarP(&req.Dir, "workdir", "w", "", "Working directory inside the container")
	flags.StringVar(&entrypoint, "entrypoint", "", "Overwrite the entrypoint of the service")
	flags.BoolVar(&req.Volumes, "volumes", false, "Also mount the volumes that the service keeps, even while it uses them")
	flags.Bool("rm", false, "Accepted as in Compose: the container is always removed")
	return cmd
}

// runOneOff creates the job of a command. It removes the job again unless the command has started detached.
func runOneOff(ctx context.Context, docker command.Cli, service string, req skepapi.RunRequest) (err error) {
	if err := docker.In().CheckTty(req.Stdin && !req.Detach, req.TTY); err != nil {
		return err
	}
	job := oneOff{docker: docker, api: docker.Client()}
	if err := rawapi.CallJSON(ctx, job.api, "POST", "/skep/services/"+service+"/run", req, &job.RunResponse); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		if cancel(); err != nil || !req.Detach {
			job.remove(ctx)
		}
	}()
	if len(job.Skipped) > 0 {
		fmt.Fprintf(docker.Err(), "The data of %s is not mounted at %s; --volumes mounts it.\n", service, sanitize.Text(strings.Join(job.Skipped, ", ")))
	}
	if !req.Detach {
		go job.renew(ctx)
	}
	task, err := job.awaitTask(ctx, req.Detach)
	if err != nil {
		return err
	}
	if req.Detach {
		fmt.Fprintln(docker.Out(), job.Name)
		return nil
	}
	start := container.StartOptions{Attach: true, OpenStdin: req.Stdin, Containers: []string{containerOf(task)}}
	return job.result(ctx, task, container.RunStart(ctx, docker, &start))
}

// oneOff is the job of a one-off command.
type oneOff struct {
	skepapi.RunResponse
	docker command.Cli
	api    client.APIClient
}

// renew tells the managers that the client is still there, until ctx ends.
func (j oneOff) renew(ctx context.Context) {
	for poll.Sleep(ctx, renewInterval) == nil {
		try, cancel := context.WithTimeout(ctx, renewInterval)
		_ = rawapi.CallJSON(try, j.api, "POST", "/skep/services/"+j.ID+"/renew", nil, nil) // the lease outlasts a failure
		cancel()
	}
}

// remove removes the job, also after an interrupt.
func (j oneOff) remove(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), renewInterval)
	defer cancel()
	if _, err := j.api.ServiceRemove(ctx, j.ID, client.ServiceRemoveOptions{}); err != nil && !errdefs.IsNotFound(err) {
		fmt.Fprintf(j.docker.Err(), "The job %s was not removed: %s\n", j.Name, sanitize.WithoutRPC(err.Error()))
	}
}

// task returns the task of the job. It is empty if there is none yet.
func (j oneOff) task(ctx context.Context) (swarm.Task, error) {
	list, err := j.api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", j.ID)})
	if err != nil || len(list.Items) == 0 {
		return swarm.Task{}, err
	}
	return list.Items[0], nil
}

var errStopped = errors.New("the command was stopped and is not repeated: its job was removed or expired, " +
	"or its node or volume became unavailable")

// awaitTask waits until the client can start the container or, for a detached command, until the node has done so.
func (j oneOff) awaitTask(ctx context.Context, detached bool) (t swarm.Task, err error) {
	defer stack.Announce(j.docker.Err(), "Waiting for the container of "+j.Name)()
	deadline := time.Now().Add(maxPending)
	err = poll.Until(ctx, taskInterval, func() (done bool, err error) {
		if t, err = j.task(ctx); err != nil {
			return false, err
		}
		state, c := t.Status.State, cmp.Or(t.Status.ContainerStatus, &swarm.ContainerStatus{})
		switch {
		case t.DesiredState == swarm.TaskStateShutdown:
			return false, errStopped
		case state == swarm.TaskStateRunning, state == swarm.TaskStateComplete, c.ExitCode != 0:
			return true, nil
		case state == swarm.TaskStateRejected, state == swarm.TaskStateFailed, t.NodeID == "" && time.Now().After(deadline):
			return false, fmt.Errorf("the command did not start: %s", cmp.Or(t.Status.Err, "it has no node"))
		}
		return state == swarm.TaskStateStarting && !detached, nil
	})
	return t, err
}

// result returns the error of an attached command. attachErr alone is nil also after the detach keys, and for a
// command that exits with 0 when the swarm stops it.
func (j oneOff) result(ctx context.Context, task swarm.Task, attachErr error) error {
	if t, err := j.task(ctx); errdefs.IsNotFound(err) || t.DesiredState == swarm.TaskStateShutdown {
		return errStopped
	}
	c, err := j.api.ContainerInspect(ctx, containerOf(task), client.ContainerInspectOptions{})
	switch state := c.Container.State; {
	case err != nil || state == nil:
	case state.Running:
		return cmp.Or(attachErr, errors.New("the command is stopped, because its terminal was detached"))
	case state.Error != "":
		return dockercli.StatusError{StatusCode: state.ExitCode, Status: sanitize.Text(state.Error)}
	case state.OOMKilled && attachErr != nil:
		return dockercli.StatusError{StatusCode: state.ExitCode, Status: "the command ran out of memory"}
	}
	return attachErr
}

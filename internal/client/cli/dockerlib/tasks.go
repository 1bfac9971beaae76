package dockerlib

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
)

// acceptTaskIDs lets the commands that first inspect their container take the id of a task. Managers accept such an
// id on all routes of containers except that one, because `docker inspect TASK` has to show the task.
func acceptTaskIDs(cmd *cobra.Command, docker *command.DockerCli) {
	if !slices.Contains([]string{"exec", "attach", "logs"}, cmd.Name()) || cmd.Parent() != cmd.Root() && cmd.Parent().Name() != "container" {
		return
	}
	UseClient(docker, taskInspector{docker.Client()})
}

type taskInspector struct{ client.APIClient }

// ContainerInspect implements client.APIClient. If no container has the id, it inspects the container of a task.
func (t taskInspector) ContainerInspect(ctx context.Context, id string, opts client.ContainerInspectOptions) (client.ContainerInspectResult, error) {
	res, err := t.APIClient.ContainerInspect(ctx, id, opts)
	if !errdefs.IsNotFound(err) {
		return res, err
	}
	task, taskErr := t.TaskInspect(ctx, id, client.TaskInspectOptions{})
	if c := task.Task.Status.ContainerStatus; taskErr == nil && c != nil && c.ContainerID != "" {
		return t.APIClient.ContainerInspect(ctx, c.ContainerID, opts)
	}
	return res, err
}

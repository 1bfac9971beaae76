package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
)

// AcceptNames lets the commands exec, logs and cp of a group take the name of a service in place of a container.
func AcceptNames(docker *command.DockerCli, group *cobra.Command) {
	n := names{docker}
	for name, around := range map[string]func(*cobra.Command, []string, dockerlib.Run) error{"exec": n.exec, "logs": n.logs, "cp": n.cp} {
		if cmd := dockerlib.Child(group, name); cmd != nil {
			dockerlib.Wrap(cmd, around)
		}
	}
}

// names resolves the names of services in the arguments of commands for containers.
type names struct{ docker *command.DockerCli }

func (n names) exec(cmd *cobra.Command, args []string, run dockerlib.Run) error {
	if s := n.service(cmd.Context(), args[0]); s != nil {
		tasks, err := n.tasks(cmd.Context(), s)
		if err != nil {
			return err
		}
		if len(tasks) == 0 || rank(tasks[0]) == ended {
			return fmt.Errorf("service %s has no running task; 'skep service run' runs a command without one", args[0])
		}
		args[0] = containerOf(tasks[0])
	}
	return run(cmd, args)
}

func (n names) cp(cmd *cobra.Command, args []string, run dockerlib.Run) error {
	for i, arg := range args {
		name, path, remote := strings.Cut(arg, ":")
		if !remote || filepath.IsAbs(arg) {
			continue
		}
		s := n.service(cmd.Context(), name)
		if s == nil {
			continue
		}
		tasks, err := n.tasks(cmd.Context(), s)
		switch isDestination := i == 1; {
		case err != nil:
			return err
		case len(tasks) == 0 || isDestination && rank(tasks[0]) == ended:
			return fmt.Errorf("service %s has no running task", name)
		case isDestination && len(tasks) > 1 && rank(tasks[1]) != ended:
			fmt.Fprintf(n.docker.Err(), "Service %s has several tasks; copying only to task %.12s.\n", name, tasks[0].ID)
		}
		args[i] = containerOf(tasks[0]) + ":" + path
	}
	return run(cmd, args)
}

func (n names) logs(cmd *cobra.Command, args []string, run dockerlib.Run) error {
	if s := n.service(cmd.Context(), args[0]); s != nil {
		if cmd.Flags().Changed("until") {
			return errors.New("--until needs a container or a task, not a service")
		}
		dockerlib.UseClient(n.docker, serviceLogs{n.docker.Client(), s})
	}
	return run(cmd, args)
}

// shortID is the length of the ids that lists show.
const shortID = 12

// service returns the service with a name, or nil if there is none or a container has that name. A name such as db is
// not taken for the beginning of a container's id.
func (n names) service(ctx context.Context, name string) *swarm.Service {
	if name == "" || strings.ContainsAny(name, "./") {
		return nil
	}
	api := n.docker.Client()
	c, err := api.ContainerInspect(ctx, name, client.ContainerInspectOptions{})
	if err == nil && (c.Container.Name == "/"+name || len(name) >= shortID) || errdefs.IsUnavailable(err) {
		return nil
	}
	s, err := api.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
	if err != nil || s.Service.Spec.Name != name {
		return nil // the command reports the missing container
	}
	return &s.Service
}

// tasks returns the tasks of a service that have had a process, by rank, then by slot, then the newest first. One-off
// commands are services of their own, and so never among them.
func (n names) tasks(ctx context.Context, s *swarm.Service) ([]swarm.Task, error) {
	list, err := n.docker.Client().TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", s.ID)})
	tasks := slices.DeleteFunc(list.Items, func(t swarm.Task) bool { return containerOf(t) == "" })
	slices.SortFunc(tasks, func(a, b swarm.Task) int {
		return cmp.Or(rank(a)-rank(b), a.Slot-b.Slot, b.CreatedAt.Compare(a.CreatedAt))
	})
	return tasks, err
}

// The ranks of tasks, the preferred one first.
const (
	running = iota
	starting
	ended // or about to
)

func rank(t swarm.Task) int {
	switch {
	case t.DesiredState == swarm.TaskStateShutdown || t.DesiredState == swarm.TaskStateRemove:
	case t.Status.State == swarm.TaskStateRunning:
		return running
	case t.Status.State == swarm.TaskStateStarting:
		return starting
	}
	return ended
}

// containerOf returns the id of a task's container, or "".
func containerOf(t swarm.Task) string {
	return cmp.Or(t.Status.ContainerStatus, &swarm.ContainerStatus{}).ContainerID
}

// serviceLogs makes docker's `logs` read the lines of all tasks of a service.
type serviceLogs struct {
	client.APIClient
	service *swarm.Service
}

// ContainerInspect implements client.APIClient.
func (l serviceLogs) ContainerInspect(context.Context, string, client.ContainerInspectOptions) (client.ContainerInspectResult, error) {
	config := &container.Config{Tty: cmp.Or(l.service.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).TTY}
	return client.ContainerInspectResult{Container: container.InspectResponse{ID: l.service.ID, Config: config}}, nil
}

// ContainerLogs implements client.APIClient.
func (l serviceLogs) ContainerLogs(ctx context.Context, _ string, opts client.ContainerLogsOptions) (client.ContainerLogsResult, error) {
	return l.ServiceLogs(ctx, l.service.ID, client.ServiceLogsOptions(opts))
}

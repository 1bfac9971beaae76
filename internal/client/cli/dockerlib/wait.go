package dockerlib

import (
	"context"
	"fmt"
	"io"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// checkInterval is the time between two checks of a service.
const checkInterval = 500 * time.Millisecond

// EndFailedWaits makes docker's commands that wait for a service fail like `stack deploy`. Docker's own wait forever
// for tasks that cannot run, and report success after a rollback.
func EndFailedWaits(docker *command.DockerCli, service *cobra.Command) {
	for _, name := range []string{"create", "update", "rollback", "scale"} {
		cmd := Child(service, name)
		Wrap(cmd, func(cmd *cobra.Command, args []string, run Run) error {
			c := &watchingClient{APIClient: docker.Client(), out: docker.Err(), services: map[string]*watchedService{}}
			UseClient(docker, c)
			return c.result(cmd.Context(), run(cmd, args))
		})
	}
}

// watchingClient is the client of a command that waits for a service. The command reads a service before it writes it,
// and again and again while it waits. One of those reads fails if the service will not serve.
type watchingClient struct {
	client.APIClient
	out      io.Writer
	services map[string]*watchedService // by id
	failed   bool                       // a service will not serve, which sets the exit code
}

type watchedService struct {
	last          swarm.Service
	before, after stack.Snapshot // the spec before and after the command's write; before is nil for a new service
	written       bool
	rollsBack     bool // the command has asked for a rollback
	watch         taskwait.ServiceWatch
	checked       time.Time // zero unless the command waits for the service
}

// ServiceCreate implements client.APIClient.
func (c *watchingClient) ServiceCreate(ctx context.Context, opts client.ServiceCreateOptions) (client.ServiceCreateResult, error) {
	defer c.announce(opts.QueryRegistry, opts.Spec)()
	r, err := c.APIClient.ServiceCreate(ctx, opts)
	c.services[r.ID] = &watchedService{written: true}
	return r, err
}

// ServiceUpdate implements client.APIClient.
func (c *watchingClient) ServiceUpdate(ctx context.Context, id string, opts client.ServiceUpdateOptions) (client.ServiceUpdateResult, error) {
	defer c.announce(opts.QueryRegistry, opts.Spec)()
	if s := c.services[id]; s != nil {
		s.written, s.rollsBack = true, opts.Rollback == "previous"
	}
	return c.APIClient.ServiceUpdate(ctx, id, opts)
}

// NodeList implements client.APIClient. Docker's command lists the nodes while it waits.
func (c *watchingClient) NodeList(ctx context.Context, opts client.NodeListOptions) (client.NodeListResult, error) {
	return taskwait.NodesWithLeader(ctx, c.APIClient, opts)
}

// announce says what a slow write waits for.
func (c *watchingClient) announce(queryRegistry bool, spec swarm.ServiceSpec) (stop func()) {
	if !queryRegistry || spec.TaskTemplate.ContainerSpec == nil {
		return func() {}
	}
	return stack.Announce(c.out, fmt.Sprintf("Waiting for the registry of %s (--no-resolve-image skips this)", spec.TaskTemplate.ContainerSpec.Image))
}

// ServiceInspect implements client.APIClient.
func (c *watchingClient) ServiceInspect(ctx context.Context, ref string, opts client.ServiceInspectOptions) (client.ServiceInspectResult, error) {
	r, err := c.APIClient.ServiceInspect(ctx, ref, opts)
	if err != nil {
		return r, err
	}
	s := c.services[r.Service.ID]
	if s == nil || !s.written {
		c.services[r.Service.ID] = &watchedService{last: r.Service, before: stack.SnapshotOf(r.Service.Spec)} // a snapshot, since the command edits the spec
		return r, nil
	}
	if s.checked.IsZero() {
		s.after = stack.SnapshotOf(r.Service.Spec)
		if s.rollsBack { // the watch must not take the requested rollback for a failure
			s.last = r.Service
		}
		s.watch = taskwait.WatchService(c.APIClient, s.last)
	}
	if s.last = r.Service; time.Since(s.checked) >= checkInterval {
		_, err = c.check(ctx, s)
	}
	return r, err
}

// check returns the result of the service's watch. It leaves a paused update to docker's command.
func (c *watchingClient) check(ctx context.Context, s *watchedService) (trouble string, err error) {
	if s.checked = time.Now(); paused(s.last) {
		return "", nil
	}
	trouble, err = s.watch.Check(ctx, s.last)
	c.failed = c.failed || taskwait.Failed(err)
	return trouble, err
}

func paused(s swarm.Service) bool {
	u := s.UpdateStatus
	return u != nil && (u.State == swarm.UpdateStatePaused || u.State == swarm.UpdateStateRollbackPaused)
}

// result returns the final error of the command. err is what docker's command has returned. If that is nil, result
// still waits until the services have settled, and checks that no other change has undone the update.
func (c *watchingClient) result(ctx context.Context, err error) error {
	for _, s := range c.services {
		if s.checked.IsZero() || ctx.Err() != nil {
			continue
		}
		if err == nil {
			err = c.settle(ctx, s)
		}
		if err == nil && s.before != nil {
			err = stack.Undone(s.before, s.after, s.last.Spec)
			c.failed = c.failed || err != nil
		}
		if err != nil && paused(s.last) && s.last.JobStatus == nil { // the update status names only the failed task's id
			if reason := s.watch.LastFailure(ctx, s.last); reason != "" {
				err = fmt.Errorf("%w\n%s", err, reason)
			}
		}
	}
	if ctx.Err() != nil { // docker's command may report success after an interrupt
		fmt.Fprintln(c.out, "Interrupted. A change that the swarm has accepted goes on; 'skep service ps' shows how far it is.")
		return context.Cause(ctx)
	}
	if err != nil && c.failed {
		return dockercli.StatusError{StatusCode: exitcode.NotWorking, Status: err.Error()}
	}
	return err
}

// settle waits while the watch reports trouble for a service. Docker's command also ends during a rollback, and when
// an update that ignores failures is complete.
func (c *watchingClient) settle(ctx context.Context, s *watchedService) error {
	for {
		if trouble, err := c.check(ctx, s); err != nil || trouble == "" {
			return err
		}
		if err := poll.Sleep(ctx, checkInterval); err != nil {
			return err
		}
		r, err := c.APIClient.ServiceInspect(ctx, s.last.ID, client.ServiceInspectOptions{})
		if err != nil {
			return err
		}
		if s.last = r.Service; paused(s.last) {
			return fmt.Errorf("service update paused: %s", s.last.UpdateStatus.Message)
		}
	}
}

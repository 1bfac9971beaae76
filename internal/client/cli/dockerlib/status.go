package dockerlib

import (
	"context"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/sanitize"
)

// sanitizeStatuses replaces control characters in the statuses that docker's commands show while they wait for a service.
// Their output cannot be filtered on a terminal, where the progress bars move the cursor.
func sanitizeStatuses(cmd *cobra.Command, docker *command.DockerCli) {
	switch commandPath(cmd) {
	case "service create", "service rollback", "service scale", "service update":
		UseClient(docker, statusSanitizer{docker.Client()})
	}
}

// statusSanitizer is a client that replaces control characters in the statuses of tasks and updates.
type statusSanitizer struct{ client.APIClient }

// TaskList implements client.APIClient.
func (s statusSanitizer) TaskList(ctx context.Context, opts client.TaskListOptions) (client.TaskListResult, error) {
	res, err := s.APIClient.TaskList(ctx, opts)
	for i := range res.Items {
		status := &res.Items[i].Status
		status.Err = sanitize.Text(status.Err)
	}

	return res, err
}

// ServiceInspect implements client.APIClient.
func (s statusSanitizer) ServiceInspect(ctx context.Context, id string, opts client.ServiceInspectOptions) (client.ServiceInspectResult, error) {
	res, err := s.APIClient.ServiceInspect(ctx, id, opts)
	if status := res.Service.UpdateStatus; status != nil {
		status.Message = sanitize.Text(status.Message)
	}

	return res, err
}

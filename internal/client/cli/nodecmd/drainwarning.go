package nodecmd

import (
	"context"
	"fmt"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// warnOfStops names the services that a drain leaves without a node. Errors are left to the drain itself.
func warnOfStops(ctx context.Context, docker command.Cli, nodeID string, volumes []skepapi.NodeVolume) {
	api := docker.Client()
	nodes, err := api.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return
	}
	services, err := api.ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return
	}
	tasks, err := api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("node", nodeID)})
	if err != nil {
		return
	}

	drain := overview.Drain{NodeID: nodeID, Nodes: nodes.Items, Services: services.Items, Tasks: tasks.Items, Volumes: volumes}
	if warning := drain.Warning(); warning != "" {
		fmt.Fprintln(docker.Err(), sanitize.Text("WARNING: "+warning))
	}
}

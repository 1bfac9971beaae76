package cli

import (
	"context"
	"io"
	"net/url"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/front/rawapi"
)

// Call sends a request for which docker's client has no method, and returns the answer.
type Call = func(ctx context.Context, docker command.Cli, method, path string, query url.Values, body io.Reader) (io.ReadCloser, error)

// call sends a request for which docker's client has no method. If query is nil, path may end with one.
func call(ctx context.Context, docker command.Cli, method, path string, query url.Values, body io.Reader) (io.ReadCloser, error) {
	if rest, raw, found := strings.Cut(path, "?"); found && query == nil {
		query, _ = url.ParseQuery(raw) // of an invalid query the valid part is sent, which the daemon refuses
		path = rest
	}
	return rawapi.Do(ctx, docker.Client(), method, path, query, body)
}

// ownCommands returns the commands that docker does not have.
func ownCommands(docker *command.DockerCli) []*cobra.Command {
	return []*cobra.Command{doctorCommand(docker), jobCommand(docker), gatewayCommand(docker), taskCommand(docker),
		portForwardCommand(docker), accessCommand(docker), backupsCommand(docker), alertCommand(docker), migrateCommand(docker)}
}

// extendGroups adds skep's flags and commands to docker's groups of commands. It skips the groups that addCommands has not
// created.
func extendGroups(root *cobra.Command, docker *command.DockerCli) {
	if node := child(root, "node"); node != nil {
		drainWaits(docker, child(node, "update"))
		closesFirewalls(docker, child(node, "rm"))
		checksData(docker, child(node, "rm"))
		showsNodeWarnings(docker, child(node, "ls"))
		node.AddCommand(nodeAddCommand(docker))
	}
	if swarm := child(root, "swarm"); swarm != nil {
		takesUnderlay(docker, child(swarm, "init"))
		takesSwarmLabels(docker, child(swarm, "update"))
		checksData(docker, child(swarm, "leave"))
		needsTokens(docker, child(swarm, "join-token"))
		swarm.AddCommand(swarmUpgradeCommand(docker))
	}
	if system := child(root, "system"); system != nil {
		showsDisks(docker, child(system, "df"))
	}
	if volume := child(root, "volume"); volume != nil {
		listsNodes(docker, child(volume, "ls"))
		removesOnNodes(docker, child(volume, "rm"))
	}
	if network := child(root, "network"); network != nil {
		showsNetworkWarnings(docker, child(network, "create"))
	}
	if plugin := child(root, "plugin"); plugin != nil {
		managesAllNodes(docker, plugin)
	}
	if service := child(root, "service"); service != nil {
		addLabelFlags(service)
		takesGrep(docker, child(service, "logs"))
		takeHostNames(docker, service)
		endFailedWaits(docker, service)
		showScaling(docker, child(service, "ps"))
		refuseScaled(docker, child(service, "scale"))
		showWaitingJobs(docker, child(service, "ls"))
	}
	for group, constructors := range map[string][]func(command.Cli) *cobra.Command{
		"network": {networkDoctorCommand, networkRenumberCommand},
		"volume":  {volumeMoveCommand, volumeRenameCommand},
		"swarm":   {backupCommand, restoreCommand},
	} {
		if g := child(root, group); g != nil {
			for _, construct := range constructors {
				c := construct(docker)
				c.DisableFlagsInUseLine = true
				c.ValidArgsFunction = cobra.NoFileCompletions
				g.AddCommand(c)
			}
		}
	}
}

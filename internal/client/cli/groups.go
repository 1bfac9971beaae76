package cli

import (
	"context"
	"io"
	"net/url"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/accesscmd"
	"github.com/skep-dev/skep/internal/client/cli/alertcmd"
	"github.com/skep-dev/skep/internal/client/cli/backupcmd"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/gatewaycmd"
	"github.com/skep-dev/skep/internal/client/cli/jobcmd"
	"github.com/skep-dev/skep/internal/client/cli/migratecmd"
	"github.com/skep-dev/skep/internal/client/cli/networkcmd"
	"github.com/skep-dev/skep/internal/client/cli/nodecmd"
	"github.com/skep-dev/skep/internal/client/cli/plugincmd"
	"github.com/skep-dev/skep/internal/client/cli/servicecmd"
	"github.com/skep-dev/skep/internal/client/cli/statuscmd"
	"github.com/skep-dev/skep/internal/client/cli/swarmcmd"
	"github.com/skep-dev/skep/internal/client/cli/systemcmd"
	"github.com/skep-dev/skep/internal/client/cli/taskcmd"
	"github.com/skep-dev/skep/internal/client/cli/volumecmd"
)

// Call sends a request for which docker's client has no method, and returns the answer.
type Call = func(ctx context.Context, docker command.Cli, method, path string, query url.Values, body io.Reader) (io.ReadCloser, error)

// call sends a request for which docker's client has no method. If query is nil, path may end with one.
func call(ctx context.Context, docker command.Cli, method, path string, query url.Values, body io.Reader) (io.ReadCloser, error) {
	return rawapi.Do(ctx, docker.Client(), method, path, query, body)
}

// ownCommands returns the commands that docker does not have.
func ownCommands(docker *command.DockerCli) []*cobra.Command {
	return []*cobra.Command{
		accesscmd.Command(docker), alertcmd.Command(docker), backupcmd.Command(docker), gatewaycmd.Command(docker),
		jobcmd.Command(docker), migratecmd.Command(docker), systemcmd.DoctorCommand(docker), taskcmd.Command(docker),
		taskcmd.PortForwardCommand(docker), statuscmd.Command(docker), statuscmd.TimelineCommand(docker), statuscmd.RequestsCommand(docker),
	}
}

// extendGroups adds skep's flags and commands to docker's groups of commands. It skips the groups that addCommands has not
// created.
func extendGroups(root *cobra.Command, docker *command.DockerCli) {
	servicecmd.AcceptNames(docker, root)
	for name, extend := range map[string]func(*command.DockerCli, *cobra.Command){
		"network": networkcmd.Extend, "node": nodecmd.Extend, "plugin": plugincmd.Extend, "service": servicecmd.Extend,
		"swarm": swarmcmd.Extend, "system": systemcmd.Extend, "volume": volumecmd.Extend, "container": servicecmd.AcceptNames,
		"stack": servicecmd.ExtendStack, "builder": systemcmd.ExtendBuilder,
	} {
		if group := dockerlib.Child(root, name); group != nil {
			extend(docker, group)
		}
	}
}

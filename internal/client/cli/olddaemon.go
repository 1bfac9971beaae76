package cli

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/version"
)

// anyDaemon lists the commands that work with a daemon of any release, because an upgrade needs them.
var anyDaemon = []string{
	"info", "version", "system info", "system dial-stdio",
	"node add", "node demote", "node inspect", "node ls", "node promote", "node ps", "node rm",
	"swarm backup", "swarm leave", "swarm unlock", "swarm unlock-key", "swarm upgrade",
}

// oldDaemonError says that the daemon is older than version.Oldest.
type oldDaemonError struct{ version string }

func (e *oldDaemonError) Error() string {
	return fmt.Sprintf("the daemon runs skep %s, and this command needs %s or later\n"+
		"Upgrade its swarm with `skep swarm upgrade`, or install the new skep on its host.", sanitize.Strip(e.version), version.Oldest)
}

// refuseOldDaemon calls cancel with an *oldDaemonError when a daemon that is too old answers. The first answer is that
// to docker's ping, so a command ends before it has read or changed anything.
func refuseOldDaemon(docker *command.DockerCli, cancel context.CancelCauseFunc) error {
	check := func(resp *http.Response) {
		product, _, _ := strings.Cut(resp.Header.Get("Server"), " ")
		if theirs, isSkep := strings.CutPrefix(product, "skep/"); isSkep && version.TooOld(theirs) {
			cancel(&oldDaemonError{theirs})
		}
	}

	return dockerlib.WatchAnswers(docker, check)
}

// worksWithAnyDaemon reports whether cmd is in anyDaemon, or only shows help.
func worksWithAnyDaemon(cmd *cobra.Command, args []string) bool {
	if cmd.HasSubCommands() || slices.Contains(args, "--help") {
		return true
	}

	return slices.Contains(anyDaemon, strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" "))
}

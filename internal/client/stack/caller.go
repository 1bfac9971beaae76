package stack

import (
	"io"
	"regexp"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/sanitize"
)

// caller is the program that reads a project: the command line, the job of a commit, or the dashboard.
type caller struct {
	api    client.APIClient
	logins *configfile.ConfigFile
	in     io.Reader // the file "-"
	// out gets a line for each action, and notes one for each remark about the project.
	out, notes io.Writer
	// docker shows the progress of builds. It is nil for the dashboard, which cannot build.
	docker command.Cli
}

func callerOf(docker command.Cli) caller {
	return caller{api: docker.Client(), logins: docker.ConfigFile(), in: docker.In(), out: docker.Out(), notes: docker.Err(), docker: docker}
}

// omittedFromRecords matches the lines of a task's log in an error, and the prefix that Docker's client adds.
var omittedFromRecords = regexp.MustCompile(`\n  \| .*|Error response from daemon: `)

// Message returns the text of an error for a record, without the lines of containers' logs, which not every client may read.
func Message(err error) string {
	return sanitize.WithoutRPC(omittedFromRecords.ReplaceAllString(err.Error(), ""))
}

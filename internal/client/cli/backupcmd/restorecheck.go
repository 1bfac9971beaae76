package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/docker/cli/cli/command"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/transferwait"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// checkRestore asks for the restore check of a stack. Unless detach is set, it waits for the result and prints it.
func checkRestore(ctx context.Context, docker command.Cli, stack string, detach bool) error {
	var c cluster.RestoreCheck
	if err := rawapi.CallJSON(ctx, docker.Client(), "POST", "/skep/stacks/"+url.PathEscape(stack)+"/check", nil, &c); err != nil || detach {
		return err
	}

	before := c.Tried
	err := transferwait.Poll(ctx, func() (bool, error) {
		var all []skepapi.StackStatus
		if err := rawapi.GetJSON(ctx, docker.Client(), "/skep/stacks", &all); err != nil {
			return false, err
		}

		at := slices.IndexFunc(all, func(s skepapi.StackStatus) bool { return s.Name == stack })
		if at < 0 {
			return false, fmt.Errorf("the stack %s has been removed", stack)
		}
		c = all[at].RestoreCheck

		return !c.Tried.Equal(before), nil
	})

	switch {
	case err != nil:
		return err
	case c.Obstacle != "":
		return errors.New(sanitize.Text("the backup of " + stack + " was not checked: " + c.Obstacle))
	case c.Failure != nil:
		return errors.New(sanitize.Text("the backup of " + stack + " does not start: " + c.Failure.Detail + taskwait.Output(c.Failure.Output, "")))
	}

	fmt.Fprintln(docker.Out(), sanitize.Line("The backup of "+stack+" was restored and "+advice.DescribeCheck(c)))

	return nil
}

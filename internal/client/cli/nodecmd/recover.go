package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/transferwait"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const recoverHelp = `Start the services of a lost node on other nodes, from the newest standbys or backups of
their volumes. This gives up their last writes, and says first which. If the node
returns later, its volumes are kept as NAME.replaced-TIME.

The exit code is 1 if a volume is not recovered, and 2 if all are but a task fails.`

type recoverOptions struct{ dryRun, detach, yes bool }

func recoverCommand(docker command.Cli) *cobra.Command {
	var o recoverOptions
	cmd := &cobra.Command{
		Use: "recover [OPTIONS] NODE", Short: "Bring back the services of a lost node", Long: recoverHelp,
		Args: dockercli.ExactArgs(1), DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error { return recoverNode(cmd.Context(), docker, args[0], o) },
	}

	f := cmd.Flags()
	f.BoolVar(&o.dryRun, "dry-run", false, "Only show what each service would lose")
	f.BoolVarP(&o.detach, "detach", "d", false, "Do not wait for the services")
	f.BoolVarP(&o.yes, "yes", "y", false, "Do not ask")

	return cmd
}

func recoverNode(ctx context.Context, docker command.Cli, node string, o recoverOptions) error {
	var plan skepapi.NodeRecovery
	call := func(req skepapi.RecoverRequest) error {
		plan = skepapi.NodeRecovery{}
		return rawapi.CallJSON(ctx, docker.Client(), "POST", "/skep/nodes/"+url.PathEscape(node)+"/recover", req, &plan)
	}

	// The lost node may have been the leader.
	err := transferwait.Poll(ctx, func() (bool, error) {
		err := call(skepapi.RecoverRequest{DryRun: true})
		return err == nil, err
	})
	if err != nil {
		return err
	}

	for _, l := range plan.Losses {
		fmt.Fprintln(docker.Out(), sanitize.Line(advice.Recovery(l)))
	}
	if len(plan.Losses) > 1 {
		fmt.Fprintln(docker.Out(), advice.DifferentMoments)
	}

	if plan.Oldest().IsZero() || o.dryRun {
		return unrecovered(plan)
	}
	if err := confirmRecovery(ctx, docker, o.yes); err != nil {
		return err
	}
	if err := call(skepapi.RecoverRequest{NotBefore: plan.Oldest()}); err != nil {
		return err
	}
	if o.detach {
		return unrecovered(plan)
	}

	return errors.Join(unrecovered(plan), awaitRecovery(ctx, docker, plan.Transfers))
}

// awaitRecovery waits until the volumes are in place, and then until the dumps are loaded.
func awaitRecovery(ctx context.Context, docker command.Cli, transfers []skepapi.TransferStatus) error {
	var copies []string
	for _, t := range transfers {
		if !t.LoadsDump() {
			copies = append(copies, t.ID)
		}
	}
	failed := transferwait.Await(ctx, docker, copies)

	for _, t := range transfers {
		if t.LoadsDump() && ctx.Err() == nil {
			failed = errors.Join(failed, transferwait.AwaitRestore(ctx, docker, t))
		}
	}

	return failed
}

func confirmRecovery(ctx context.Context, docker command.Cli, yes bool) error {
	switch {
	case yes:
		return nil
	case docker.In().IsTerminal():
		return stack.Confirm(ctx, docker)
	}

	return errors.New("nothing was changed, because a recovery gives up writes: use --yes to accept that")
}

// unrecovered returns an error if a recovery leaves out volumes.
func unrecovered(plan skepapi.NodeRecovery) error {
	at := slices.IndexFunc(plan.Losses, func(l skepapi.Loss) bool { return l.Source == "" })
	if at < 0 {
		return nil
	}

	l := plan.Losses[at]

	return errors.New(sanitize.Line(fmt.Sprintf("not all volumes of %s can be recovered. Bring the node back, or start empty with "+
		"'skep volume move --empty %s NODE'", l.Node, l.Volumes[0])))
}

package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/statustext"
)

const (
	rebootsPath = "/skep/reboots"
	// silenceTime is how long the command waits for a manager, which may be the node that reboots.
	silenceTime = 16 * time.Minute
)

func rebootCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "reboot [OPTIONS] [NODE...]", Short: "Reboot nodes, one at a time",
		Long: `Reboot nodes one at a time, the leader last. A node first leaves DNS and hands over its tasks
without data. Tasks with data stop, and start again on the same node. The managers do the work,
so it goes on if this command is interrupted.`,
		DisableFlagsInUseLine: true,
	}
	var req skepapi.RebootRequest
	f := cmd.Flags()
	f.BoolVarP(&req.All, "all", "a", false, "Reboot all nodes")
	f.BoolVar(&req.Force, "force", false, "Reboot although a node is down or a service lacks replicas")
	f.DurationVar(&req.Settle, "settle", time.Minute, "Pause between two nodes")
	dryRun := f.Bool("dry-run", false, "Only show the order and what would be interrupted")
	detach := f.BoolP("detach", "d", false, "Do not wait for the reboots")
	yes := f.BoolP("yes", "y", false, "Do not ask")
	cancel := f.Bool("cancel", false, "Cancel the reboots that have not begun, and allow reboots again after a failure")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		if req.Nodes = args; *cancel && (len(args) > 0 || *dryRun) {
			return errors.New("--cancel applies to all nodes, and takes neither names nor --dry-run")
		} else if *cancel {
			return cancelReboots(ctx, docker)
		}
		if err := ConfirmReboots(ctx, docker, req, *yes || *dryRun); err != nil || *dryRun {
			return err
		}
		var plan skepapi.RebootPlan
		if err := rawapi.CallJSON(ctx, docker.Client(), "POST", rebootsPath, req, &plan); err != nil || *detach {
			return err
		}
		err := (&rebootWatch{docker: docker, left: plan.Nodes, printed: map[string]bool{}}).run(ctx)
		if ctx.Err() != nil {
			fmt.Fprintln(docker.Err(), "The reboots go on. To stop them, run: skep node reboot --cancel")
		}
		return err
	}
	return cmd
}

// ConfirmReboots prints what a request would do, and asks on a terminal. Without one, a swarm that would lose its leader
// needs yes.
func ConfirmReboots(ctx context.Context, docker command.Cli, req skepapi.RebootRequest, yes bool) error {
	var plan skepapi.RebootPlan
	req.DryRun = true
	if err := rawapi.CallJSON(ctx, docker.Client(), "POST", rebootsPath, req, &plan); err != nil {
		return err
	}
	fmt.Fprintln(docker.Out(), "Order of reboots:", nodeNames(plan.Nodes))
	for _, text := range plan.Outages {
		fmt.Fprintln(docker.Err(), "WARNING:", sanitize.Line(text))
	}
	switch {
	case yes:
	case docker.In().IsTerminal():
		return stack.Confirm(ctx, docker)
	case plan.LosesQuorum:
		return errors.New("nothing was changed, because the swarm has no manager to spare: use --yes to accept that")
	}
	return nil
}

func nodeNames(all []skepapi.RebootStatus) string {
	var names []string
	for _, n := range all {
		names = append(names, sanitize.Line(n.Node))
	}
	return strings.Join(names, ", ")
}

func cancelReboots(ctx context.Context, docker command.Cli) error {
	var canceled []skepapi.RebootStatus
	if err := rawapi.CallJSON(ctx, docker.Client(), "POST", rebootsPath+"/cancel", nil, &canceled); err != nil {
		return err
	}
	if len(canceled) == 0 {
		fmt.Fprintln(docker.Out(), "No reboot is waiting or has failed.")
	} else {
		fmt.Fprintln(docker.Out(), "Canceled:", nodeNames(canceled))
	}
	return nil
}

// rebootWatch prints the steps of reboots until they are over.
type rebootWatch struct {
	docker  command.Cli
	left    []skepapi.RebootStatus // the nodes that are not done, as they were before the request
	printed map[string]bool
}

func (w *rebootWatch) run(ctx context.Context) error {
	answered := time.Now()
	return poll.Until(ctx, 500*time.Millisecond, func() (bool, error) {
		asking, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		var all []skepapi.RebootStatus
		if err := rawapi.GetJSON(asking, w.docker.Client(), rebootsPath, &all); err == nil {
			answered = time.Now()
			return w.update(all)
		} else if time.Since(answered) > silenceTime {
			return false, w.failure("no manager has answered for 15 minutes: %v", err)
		}
		return false, nil
	})
}

func (w *rebootWatch) update(all []skepapi.RebootStatus) (done bool, err error) {
	byID := map[string]skepapi.RebootStatus{}
	for _, n := range all {
		if byID[n.NodeID] = n; n.Err != "" {
			return false, w.failure("the reboot of %s failed: %s. See 'skep status'", n.Node, n.Err)
		}
	}
	canceled := false
	w.left = slices.DeleteFunc(w.left, func(before skepapi.RebootStatus) bool {
		switch n, exists := byID[before.NodeID]; {
		case exists && !n.Completed.Equal(before.Completed):
			w.print(n, "done")
			return true
		case n.Phase == cluster.RebootNone:
			canceled = true
		case n.Phase == cluster.RebootStarting && n.Waits != "":
			w.print(n, "back, "+statustext.WaitsFor+n.Waits)
		case n.Waits != "":
			w.print(n, statustext.WaitsFor+n.Waits)
		case n.Phase == cluster.RebootOrdered:
			w.print(n, "rebooting")
		}
		return false
	})
	if canceled {
		return false, w.failure("a reboot was canceled, or its node was removed")
	}
	return len(w.left) == 0, nil
}

func (w *rebootWatch) print(n skepapi.RebootStatus, text string) {
	if line := sanitize.Line(n.Node + ": " + text); !w.printed[line] {
		w.printed[line] = true
		fmt.Fprintln(w.docker.Out(), line)
	}
}

func (w *rebootWatch) failure(format string, args ...any) error {
	return dockercli.StatusError{StatusCode: exitcode.NotWorking, Status: sanitize.Line(fmt.Sprintf(format, args...)) + "\nNot done: " + nodeNames(w.left)}
}

package nodecmd

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/statuscmd"
	"github.com/skep-dev/skep/internal/client/cli/transferwait"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/client/gatewayclient"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// drainWaits adds the flag --wait to docker's `node update`, and says what a drain does with volumes.
func drainWaits(docker command.Cli, update *cobra.Command) {
	wait := update.Flags().Bool("wait", false, "With --availability drain: wait until the node's tasks run elsewhere")
	dockerlib.Wrap(update, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		availability, err := cmd.Flags().GetString("availability")
		if err != nil {
			return err
		}
		if *wait && availability != string(swarm.NodeAvailabilityDrain) {
			return fmt.Errorf("--wait goes with --availability drain")
		}
		if availability == string(swarm.NodeAvailabilityDrain) {
			warnOfData(cmd.Context(), docker, args[0])
		}
		if !*wait {
			return run(cmd, args)
		}
		d := &drain{api: docker.Client(), out: docker.Err(), services: map[string]bool{}, watches: map[string]taskwait.ServiceWatch{}}
		if err := d.begin(cmd.Context(), args[0]); err != nil {
			return err
		}
		if err := run(cmd, args); err != nil {
			return err
		}
		if err = d.wait(cmd.Context()); err != nil {
			statuscmd.Warn(cmd.Context(), d.out, d.api, statuscmd.OfInfrastructure)
		}
		return err
	})
}

// progressInterval is the time between two requests for the progress of a drain.
const progressInterval = 500 * time.Millisecond

// drainSteady is how long the moved tasks must run before a drain is done. A task that crashes runs for a moment too.
const drainSteady = 5 * time.Second

// drain waits until a node is drained.
type drain struct {
	api         client.APIClient
	out         io.Writer // gets a line whenever the progress changes
	lastMessage string
	node        string
	stuck       time.Time                        // since when a move from the node fails
	repeated    bool                             // the node was drained already, so its tasks may have ended
	services    map[string]bool                  // ids of the services that had tasks on the node
	watches     map[string]taskwait.ServiceWatch // of the services that have lacked tasks, by id
}

// begin records which services have tasks on the node before it is drained.
func (d *drain) begin(ctx context.Context, node string) error {
	n, err := d.api.NodeInspect(ctx, node, client.NodeInspectOptions{})
	if err != nil {
		return err
	}
	d.node, d.repeated = n.Node.ID, n.Node.Spec.Availability == swarm.NodeAvailabilityDrain
	_, err = d.countTasks(ctx) // fills d.services
	return err
}

// countTasks returns the number of tasks that may still run on the node, and adds their services to d.services.
func (d *drain) countTasks(ctx context.Context) (up int, err error) {
	tasks, err := d.api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("node", d.node)})
	if err != nil {
		return 0, err
	}
	for _, t := range tasks.Items {
		if c := t.Spec.ContainerSpec; c != nil && c.Image == gatewayclient.Image { // the gateway keeps running on a drained node
			continue
		}
		if alive(t.Status.State) {
			up++
		}
		if alive(t.Status.State) || d.repeated && t.Status.State == swarm.TaskStateShutdown {
			d.services[t.ServiceID] = true
		}
	}
	return up, nil
}

// wait returns when no task of a service runs on the node, and each service that had tasks there has all its
// tasks again. It returns an error if a service will not get them, or if the node is no longer drained.
func (d *drain) wait(ctx context.Context) error {
	var complete time.Time // since when nothing is left
	for {
		left, err := d.left(ctx)
		if taskwait.Failed(err) {
			return dockercli.StatusError{StatusCode: exitcode.NotWorking, Status: "the node stays drained, but " + err.Error()}
		}
		if err != nil {
			return err
		}
		switch {
		case left != "":
			complete = time.Time{}
		case complete.IsZero() && len(d.services) > 0:
			complete = time.Now()
		case time.Since(complete) >= drainSteady:
			return nil
		}
		if left != "" && left != d.lastMessage {
			fmt.Fprintln(d.out, left)
			d.lastMessage = left
		}
		if err := poll.Sleep(ctx, progressInterval); err != nil {
			return err
		}
	}
}

// left returns what the drain waits for, or "" when it is done.
func (d *drain) left(ctx context.Context) (string, error) {
	n, err := d.api.NodeInspect(ctx, d.node, client.NodeInspectOptions{})
	if err != nil {
		return "", err
	}
	if availability := n.Node.Spec.Availability; availability != swarm.NodeAvailabilityDrain {
		return "", fmt.Errorf("the node is no longer drained: another client has set its availability to %s", availability)
	}
	if n.Node.Status.State == swarm.NodeStateUnknown { // without a leader, the state of every node is unknown
		if _, err := taskwait.NodesWithLeader(ctx, d.api, client.NodeListOptions{}); err != nil {
			return "", err
		}
	}
	up, err := d.countTasks(ctx)
	if err != nil {
		return "", err
	}
	if moving, err := d.moves(ctx); moving != "" || err != nil {
		return moving, err
	}
	if up > 0 && n.Node.Status.State != swarm.NodeStateDown { // a node that is down does not report that its tasks have ended
		return "waiting for " + english.Count(up, "task") + " to leave the node", nil
	}
	if len(d.services) == 0 {
		return "", nil
	}
	services, err := d.api.ServiceList(ctx, client.ServiceListOptions{Status: true})
	if err != nil {
		return "", err
	}
	lacks := map[string]string{}
	for _, s := range services.Items {
		if !d.services[s.ID] || s.ServiceStatus == nil {
			continue
		}
		if lack, err := d.lack(ctx, s); err != nil {
			return "", err
		} else if lack != "" {
			lacks[s.Spec.Name] = lack
		}
	}
	if len(lacks) == 0 {
		return "", nil
	}
	names := slices.Sorted(maps.Keys(lacks))
	for i, name := range names {
		names[i] = lacks[name]
	}
	return "waiting for " + strings.Join(names, ", "), nil
}

// lacksTasks reports whether fewer tasks of a service run than should. A job needs no more running tasks than it has
// completions left.
func lacksTasks(s swarm.Service) bool {
	st := s.ServiceStatus
	wanted := st.DesiredTasks
	if j := s.Spec.Mode.ReplicatedJob; j != nil && j.TotalCompletions != nil {
		wanted = min(wanted, *j.TotalCompletions-min(st.CompletedTasks, *j.TotalCompletions))
	}
	return st.RunningTasks < wanted
}

// lack describes a service that lacks tasks, or whose new task has not yet run longer than the one that crashed
// before it. It returns "" for other services.
func (d *drain) lack(ctx context.Context, s swarm.Service) (string, error) {
	_, watched := d.watches[s.ID]
	// A replicated service that has lacked tasks is still checked when it has them all, since they may crash again.
	if !lacksTasks(s) && (!watched || s.Spec.Mode.Replicated == nil) {
		return "", nil
	}
	if !watched {
		d.watches[s.ID] = taskwait.WatchService(d.api, s)
	}
	s.UpdateStatus = nil // only its tasks count
	trouble, err := d.watches[s.ID].Check(ctx, s)
	if trouble != "" {
		trouble = "; one " + trouble
	} else if !lacksTasks(s) {
		return "", err
	}
	return fmt.Sprintf("%s (%d of %d tasks run%s)", s.Spec.Name, s.ServiceStatus.RunningTasks, s.ServiceStatus.DesiredTasks, trouble), err
}

// alive reports whether a task in this state may have a running container.
func alive(s swarm.TaskState) bool {
	switch s {
	case swarm.TaskStateAssigned, swarm.TaskStateAccepted, swarm.TaskStatePreparing, swarm.TaskStateReady, swarm.TaskStateStarting, swarm.TaskStateRunning:
		return true
	}
	return false
}

// warnOfData says what a drain does with the volumes of a node. Errors are left to the drain itself.
func warnOfData(ctx context.Context, docker command.Cli, node string) {
	var all []skepapi.NodeVolume
	n, err := docker.Client().NodeInspect(ctx, node, client.NodeInspectOptions{})
	if err != nil || rawapi.GetJSON(ctx, docker.Client(), "/skep/volumes", &all) != nil {
		return
	}

	warnOfStops(ctx, docker, n.Node.ID, all)
	for _, v := range all {
		switch services := strings.Join(v.Services, ", "); {
		case v.NodeID != n.Node.ID:
		case v.DrainObstacle != "":
			fmt.Fprintln(docker.Err(), sanitize.Text("WARNING: "+services+" stays on "+v.Node+" for now, because its volume "+v.Name+
				" cannot move: "+v.DrainObstacle+"."))
		case v.OnDrain == skepapi.DrainMoves:
			fmt.Fprintln(docker.Err(), sanitize.Text("Volume "+v.Name+" moves with "+services+", which runs here until the data is copied."))
		case v.OnDrain == skepapi.DrainStays:
			fmt.Fprintln(docker.Err(), sanitize.Text("WARNING: "+services+" stays on "+v.Node+", because it writes to the directory "+v.Directory+
				". To move it, copy the directory and run 'skep volume move --existing "+v.Name+" NODE'."))
		case v.OnDrain == skepapi.DrainLeaves:
			fmt.Fprintln(docker.Err(), sanitize.Text("WARNING: "+services+" will be without the data of its volume "+v.Name+
				" on any other node: that stays on "+v.Node+". 'skep service update --keep-data' before a drain takes the data along."))
		}
	}
}

// moves returns the progress or the failure of a move of volumes from the node, or "". It returns an error if an
// automatic move has kept failing for StuckTime.
func (d *drain) moves(ctx context.Context) (string, error) {
	var all []skepapi.TransferStatus
	if err := rawapi.GetJSON(ctx, d.api, "/skep/transfers", &all); err != nil {
		return "", err
	}
	failure := ""
	for _, t := range all {
		switch {
		case t.FromID != d.node:
		case t.Phase == cluster.TransferCopying, t.Phase == cluster.TransferStopping:
			d.stuck = time.Time{}
			t.Copied = t.Copied / max(t.Total/10, 1<<20) * max(t.Total/10, 1<<20) // round down, since each change prints a line
			return sanitize.Text(transferwait.Progress(t)), nil
		case t.Automatic && t.Phase == cluster.TransferFailed:
			failure = sanitize.Text(transferwait.VolumeNames(t.Volumes) + " cannot move: " + t.Err)
		}
	}
	switch {
	case failure == "":
	case d.stuck.IsZero():
		d.stuck = time.Now()
	case time.Since(d.stuck) > transferwait.StuckTime:
		return "", dockercli.StatusError{StatusCode: exitcode.NotWorking, Status: "the node stays drained, but " + failure +
			". Its tasks go on running there, and the move is tried again"}
	}
	return failure, nil
}

package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/front/stack"
	"github.com/skep-dev/skep/internal/sanitize"
)

// warnOfData says what a drain does with the volumes of a node. Errors are left to the drain itself.
func warnOfData(ctx context.Context, docker command.Cli, node string) {
	var all []cluster.NodeVolume
	n, err := docker.Client().NodeInspect(ctx, node, client.NodeInspectOptions{})
	if err != nil || getJSON(ctx, docker, "/skep/volumes", &all) != nil {
		return
	}
	for _, v := range all {
		switch services := strings.Join(v.Services, ", "); {
		case v.NodeID != n.Node.ID:
		case v.OnDrain == cluster.DrainMoves:
			fmt.Fprintln(docker.Err(), sanitize.Text("Volume "+v.Name+" moves with "+services+", which runs here until the data is copied."))
		case v.OnDrain == cluster.DrainStays:
			fmt.Fprintln(docker.Err(), sanitize.Text("WARNING: "+services+" stays on "+v.Node+", because it writes to the directory "+v.Directory+
				". To move it, copy the directory and run 'skep volume move --existing "+v.Name+" NODE'."))
		case v.OnDrain == cluster.DrainLeaves:
			fmt.Fprintln(docker.Err(), sanitize.Text("WARNING: "+services+" will be without the data of its volume "+v.Name+
				" on any other node: that stays on "+v.Node+". 'skep service update --keep-data' before a drain takes the data along."))
		}
	}
}

// moves returns the progress or the failure of a move of volumes from the node, or "". It returns an error if an
// automatic move has kept failing for stuckTime.
func (d *drain) moves(ctx context.Context) (string, error) {
	var all []cluster.TransferStatus
	if err := getJSON(ctx, d.docker, "/skep/transfers", &all); errdefs.IsNotImplemented(err) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	failure := ""
	for _, t := range all {
		switch {
		case t.FromID != d.node:
		case t.Phase == cluster.TransferCopying, t.Phase == cluster.TransferStopping:
			d.stuck = time.Time{}
			t.Copied = t.Copied / max(t.Total/10, 1<<20) * max(t.Total/10, 1<<20) // round down, since each change prints a line
			return sanitize.Text(progressOf(t)), nil
		case t.Automatic && t.Phase == cluster.TransferFailed:
			failure = sanitize.Text(volumeNames(t.Volumes) + " cannot move: " + t.Err)
		}
	}
	switch {
	case failure == "":
	case d.stuck.IsZero():
		d.stuck = time.Now()
	case time.Since(d.stuck) > stuckTime:
		return "", dockercli.StatusError{StatusCode: stack.ExitNotServing, Status: "the node stays drained, but " + failure +
			". Its tasks go on running there, and the move is tried again"}
	}
	return failure, nil
}

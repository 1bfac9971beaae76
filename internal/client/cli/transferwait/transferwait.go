// Package transferwait waits for moves and restores of volumes, and prints their progress.
package transferwait

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// VolumeNames returns the names of volumes, separated by commas.
func VolumeNames(volumes []cluster.TransferVolume) string {
	return strings.Join((&cluster.Transfer{Volumes: volumes}).Names(), ", ")
}

// Progress describes what a transfer is doing.
func Progress(t skepapi.TransferStatus) string {
	text := VolumeNames(t.Volumes) + ": "
	switch t.Phase {
	case cluster.TransferRequested:
		return text + "looking for a node"
	case cluster.TransferCopying:
		if t.Source == cluster.FromStandby {
			return text + "completing its standby on " + t.To
		}
		if text += "copying to " + t.To; t.Copied > 0 && t.Copied <= t.Total {
			text += ", " + display.Size(t.Copied) + " of " + display.Size(t.Total)
		} else if t.Copied > 0 {
			text += ", " + display.Size(t.Copied)
		}
		return text
	case cluster.TransferStopping:
		if t.Source == cluster.FromNode {
			return text + "stopping its tasks and copying the rest"
		}
		return text + "stopping its tasks"
	case cluster.TransferInstalling, cluster.TransferStarting:
		return text + "waiting for its tasks on " + t.To
	}
	return text + string(t.Phase)
}

const (
	pollEvery = 200 * time.Millisecond
	// outageTime is how long a wait goes on without a leader or a daemon.
	outageTime = time.Minute
)

// Poll calls check until it reports true or fails. An election or a restart of the daemon is no failure.
func Poll(ctx context.Context, check func() (done bool, err error)) error {
	for lastAnswer := time.Now(); ; {
		done, err := check()
		switch {
		case ctx.Err() != nil:
			return errors.New("interrupted: the swarm goes on with it")
		case err == nil:
			lastAnswer = time.Now()
		case !errdefs.IsUnavailable(err) || time.Since(lastAnswer) > outageTime:
			return err
		}
		if done {
			return nil
		}
		_ = poll.Sleep(ctx, pollEvery) // the next iteration handles the end of ctx
	}
}

// StuckTime is how long a wait goes on while the last step of a transfer fails.
const StuckTime = 30 * time.Second

// Await prints the progress of transfers until all have ended, and returns their errors.
func Await(ctx context.Context, docker command.Cli, ids []string) (failed error) {
	type seen struct {
		phase      cluster.TransferPhase
		line       string
		at, lastOK time.Time
	}
	shown := map[string]seen{}
	err := Poll(ctx, func() (bool, error) {
		var all []skepapi.TransferStatus
		if err := rawapi.GetJSON(ctx, docker.Client(), "/skep/transfers", &all); err != nil {
			return false, err
		}
		ids = slices.DeleteFunc(ids, func(id string) bool {
			i := slices.IndexFunc(all, func(t skepapi.TransferStatus) bool { return t.ID == id })
			if i < 0 {
				failed = errors.Join(failed, errors.New("the transfer is not listed any more"))
				return true
			}
			t, last := all[i], shown[id]
			if t.Err == "" || last.lastOK.IsZero() {
				last.lastOK = time.Now()
			}
			if over, err := outcome(docker, t, time.Since(last.lastOK)); over {
				failed = errors.Join(failed, err)
				return true
			}
			// Print a new phase at once, and progress within a phase at most every two seconds.
			if line := Progress(t); line != last.line && (t.Phase != last.phase || time.Since(last.at) > 2*time.Second) {
				fmt.Fprintln(docker.Err(), sanitize.Text(line))
				last.phase, last.line, last.at = t.Phase, line, time.Now()
			}
			shown[id] = last
			return false
		})
		return len(ids) == 0, nil
	})
	return errors.Join(err, failed)
}

// outcome prints the result of a transfer, or returns its error, if there is no more to wait for. errDuration is for how
// long it has had an error.
func outcome(docker command.Cli, t skepapi.TransferStatus, errDuration time.Duration) (over bool, err error) {
	names, is := VolumeNames(t.Volumes), " is "
	if len(t.Volumes) > 1 {
		is = " are "
	}
	switch {
	case t.Phase == cluster.TransferFailed:
		return true, errors.New(sanitize.Text(names + ": " + t.Err + ". The data is as it was"))
	case t.Phase == cluster.TransferInstalling && errDuration > StuckTime:
		err = dockercli.StatusError{StatusCode: exitcode.NotWorking,
			Status: sanitize.Text(names + is + "copied, but not in place yet, which is tried again: " + t.Err)}
	case t.Phase == cluster.TransferStarting && t.Err != "":
		text := names + is + "on " + t.To + ", but " + t.Err
		if t.Source == cluster.FromNode {
			text += fmt.Sprintf("\n%s keeps the data as it was. To go back: skep volume move --existing %s %[1]s", t.From, t.Volumes[0].Name)
		}
		err = dockercli.StatusError{StatusCode: exitcode.NotWorking, Status: sanitize.Text(text)}
	case t.Phase != cluster.TransferDone:
		return false, nil
	default:
		fmt.Fprintln(docker.Out(), sanitize.Text(names+is+"on "+t.To+"."))
	}
	for _, name := range t.SetAside {
		fmt.Fprintln(docker.Out(), sanitize.Text("What "+t.To+" had under that name is now its volume "+name+
			".\nWhen you no longer need it: skep volume rm --node "+t.To+" "+name))
	}
	if t.Source != cluster.FromNode && t.From != "" && t.From != t.To {
		fmt.Fprintln(docker.Out(), sanitize.Text("The former data on "+t.From+" is kept under a name that ends in .replaced-TIME."))
	}
	return true, err
}

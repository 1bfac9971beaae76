package transferwait

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/docker/cli/cli/command"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// taskTime is how long a restore waits for the tasks into which dumps are loaded. The swarm keeps waiting after that.
const taskTime = 15 * time.Minute

// UnloadedDumps returns the dumps that services wait for.
func UnloadedDumps(ctx context.Context, docker command.Cli) (dumps []cluster.Backup, err error) {
	err = rawapi.GetJSON(ctx, docker.Client(), "/skep/backups", &dumps)
	return slices.DeleteFunc(dumps, func(b cluster.Backup) bool { return b.Load == nil }), err
}

// AwaitRestore waits for a transfer and, if it restores a dump, until that is loaded.
func AwaitRestore(ctx context.Context, docker command.Cli, t skepapi.TransferStatus) error {
	if !t.LoadsDump() {
		return Await(ctx, docker, []string{t.ID})
	}

	if err := AwaitData(ctx, docker, []string{t.ID}, t.Backup); err != nil {
		return err
	}
	fmt.Fprintln(docker.Out(), "The dump is loaded.")

	return nil
}

// AwaitData waits for transfers and for the dumps that the swarm loads. It names the dumps that the user must load.
// If dumpID is not empty, only that dump counts.
func AwaitData(ctx context.Context, docker command.Cli, transfers []string, dumpID string) error {
	failed := Await(ctx, docker, transfers)
	if failed != nil && (ctx.Err() != nil || dumpID != "") {
		return failed
	}
	hint := func(b cluster.Backup) string { return sanitize.Text(advice.LoadDumpHint(b.Owner, &b, *b.Load)) }
	var dumps []cluster.Backup
	began, shown := time.Now(), map[string]cluster.BackupState{}
	err := Poll(ctx, func() (done bool, err error) {
		dumps, err = UnloadedDumps(ctx, docker)
		dumps = slices.DeleteFunc(dumps, func(b cluster.Backup) bool { return dumpID != "" && b.ID != dumpID || dumpID == "" && b.Load.Replaced })
		done = err == nil
		for _, b := range dumps {
			if b.Load.Active() && shown[b.ID] != b.Load.State {
				fmt.Fprintf(docker.Err(), "%s: %s\n", b.Owner, hint(b))
			}
			shown[b.ID] = b.Load.State
			if b.Load.State == cluster.BackupRunning || b.Load.Active() && time.Since(began) < taskTime {
				done = false
			}
		}
		return done, err
	})
	for _, b := range dumps {
		if b.Load.Undo != "" && err == nil {
			err = Await(ctx, docker, []string{b.Load.Undo})
			b.Load.Replaced = err == nil
		}
		if b.Load.Output != "" {
			b.Load.Err += ": " + b.Load.Output
		}
		if b.Load.State == "" {
			fmt.Fprintf(docker.Out(), "Service %s starts empty: %s.\n", b.Owner, hint(b))
		} else {
			failed = errors.Join(failed, fmt.Errorf("service %s: %s", b.Owner, hint(b)))
		}
	}
	return errors.Join(failed, err)
}

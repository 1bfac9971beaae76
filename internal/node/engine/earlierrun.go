package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	ctrmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

// Ran is the run of a container whose process ran before the container was created: an
// instruction of a build.
type Ran struct {
	// ID is the container's id, 64 hexadecimal digits.
	ID                string
	ExitCode          int
	Started, Finished time.Time
	Log               []LogEntry
	// Layer applies the files that the process changed to the container's writable layer.
	Layer func(ctx context.Context, layer []ctrmount.Mount) error `json:"-"`
}

// applyRun gives the container the files, the log and the state of its earlier run.
func (n *creation) applyRun(ctx context.Context) error {
	run, rec := n.req.Ran, &n.rec
	layer, err := n.deps.storage.Layer(ctx, *rec)
	if err == nil {
		err = run.Layer(ctx, layer)
	}
	if err != nil {
		return fmt.Errorf("files of an earlier run: %w", err)
	}
	rec.State = record.State{
		Status: container.StateExited, ExitCode: run.ExitCode, Started: run.Started.UTC(), Finished: run.Finished.UTC(), WasRunning: true,
	}
	out := n.deps.bundles.Output(*rec)
	if out.Log == "" {
		return nil
	}
	log, err := stdio.OpenLog(out)
	if err != nil {
		return err
	}
	for _, entry := range run.Log {
		stream := stdio.Stdout
		if entry.Stream == stdio.Stderr.String() {
			stream = stdio.Stderr
		}
		for line := range bytes.Lines(entry.Line) {
			if err := log.Append(entry.Time, stream, line); err != nil {
				return errors.Join(err, log.Close())
			}
		}
	}
	return log.Close()
}

package engine

import (
	"context"
	"fmt"
	"strings"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/api/types/task"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/engine/record"
)

// donors are the runs of the containers whose namespaces a starting one joins, by their ids. A run is nil if there was none.
//
// runc opens the namespaces by the donors' PIDs, and a log collector can delay that for seconds. If a donor ends meanwhile, a
// process of the host may have its PID.
type donors map[string]*run

// donorsOf returns the donors of a container. It must be called before their PIDs are read.
func (d *deps) donorsOf(hc *container.HostConfig) donors {
	all := donors{}
	for _, mode := range []string{string(hc.NetworkMode), string(hc.PidMode), string(hc.IpcMode)} {
		ref, joins := strings.CutPrefix(mode, "container:")
		if !joins {
			continue
		}
		all[ref] = nil
		if entry, err := d.records.FindReferenced(ref); err == nil {
			if c, err := d.find(entry.ID); err == nil {
				all[ref] = c.lastRun()
			}
		}
	}
	return all
}

// check returns an error unless each donor still has the same process. It asks the shims, since records lag behind.
func (all donors) check(ctx context.Context) error {
	for id, r := range all {
		if r != nil && r.shim != nil {
			st, err := r.shim.Tasks.State(ctx, &taskapi.StateRequest{ID: r.c.ID})
			if err == nil && st.Status != task.Status_STOPPED && !isClosed(r.exited) {
				continue
			}
		}
		return fmt.Errorf("cannot join the namespaces of another container: %w", record.NotRunning(id))
	}
	return nil
}

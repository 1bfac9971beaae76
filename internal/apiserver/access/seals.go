package access

import (
	"cmp"
	"context"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
)

// checkOutsideSeals refuses a plain container of any client that has the label of a sealed stack, or joins a namespace of
// one of its tasks. The engine checks the volumes, and the leader the networks.
func (r containerCheck) checkOutsideSeals(ctx context.Context, v *container.CreateRequest) error {
	seals := r.guard.seals()
	if len(seals) == 0 {
		return nil
	}
	stack, hc := cmp.Or(v.Config, &container.Config{}).Labels[cluster.LabelStack], cmp.Or(v.HostConfig, &container.HostConfig{})
	for _, mode := range []string{string(hc.NetworkMode), string(hc.PidMode), string(hc.IpcMode)} {
		if ref, joins := strings.CutPrefix(mode, "container:"); joins && seals[stack] == nil {
			if c, err := r.container(ctx, ref); err == nil { // the engine or a later check reports the error
				stack = labelsOf(&c.InspectResponse)[confine.LabelSeal]
			}
		}
	}
	if seals[stack] != nil {
		return errs.Deniedf("the stack %s is sealed, and has no plain containers (rule 3). %s", stack, adviceRun)
	}
	return nil
}

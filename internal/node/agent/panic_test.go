package agent

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
)

// TestNullInSpec: an invalid spec that a node of another version has accepted only fails the task.
func TestNullInSpec(t *testing.T) {
	a := &Agent{}
	r := &stepRun{a: a, task: wanted(nil)}
	a.log = slog.New(slog.DiscardHandler)
	r.task.Spec.ContainerSpec.Ulimits = []*container.Ulimit{nil}
	out := r.doWithRecover(t.Context(), prepare) // an agent without an engine panics
	if out.err == nil || !strings.Contains(out.err.Error(), "caused an internal error in the daemon of the node") || temporary(out.err) {
		t.Errorf("%+v", out)
	}
}

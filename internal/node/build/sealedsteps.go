package build

import (
	"context"

	"github.com/moby/buildkit/executor"
	resourcestypes "github.com/moby/buildkit/executor/resources/types"
)

// sealedExecutor runs the RUN instructions of a sealed stack.
type sealedExecutor struct {
	executor.Executor
	stack string
}

func (e sealedExecutor) Run(ctx context.Context, id string, root executor.Mount, mounts []executor.Mount, process executor.ProcessInfo,
	started chan<- struct{},
) (resourcestypes.Recorder, error) {
	process.Meta.ExtraHosts = nil // it has only the mark of the stack
	return e.Executor.Run(ctx, id, root, mounts, process, started)
}

package servicelogs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// KindTrace is the kind of stream that carries the steps of a task's history.
const KindTrace = "trace"

// ServeTrace answers managers' requests for the steps that a node has recorded for a task.
func ServeTrace(steps func(task string) []skepapi.Step) func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
	return func(_ context.Context, decode func(any) error, send func([]byte) error) error {
		var req Request
		if err := decode(&req); err != nil {
			return errs.Invalidf("trace: %v", err)
		}
		b, err := json.Marshal(steps(req.Task))
		if err != nil {
			return err
		}
		return send(b)
	}
}

// Trace returns a task's history: the steps that the managers recorded, followed by those of its node. If the
// node's are unavailable, missing says why.
func (r *Reader) Trace(ctx context.Context, task string) (steps []skepapi.Step, missing, err error) {
	t, err := r.Control.Task(ctx, task)
	if err != nil {
		return nil, nil, err
	}
	if steps, err = r.Control.Steps(ctx, t.ID); err != nil || t.NodeID == "" {
		return steps, nil, err
	}
	fromNode, missing := r.nodeSteps(ctx, t.NodeID, t.ID)
	return append(steps, fromNode...), missing, nil
}

func (r *Reader) nodeSteps(ctx context.Context, node, task string) (steps []skepapi.Step, err error) {
	f, err := r.Nodes.Open(ctx, node, KindTrace, Request{Task: task})
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := f.Next()
	if errors.Is(err, io.EOF) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(b, &steps); err != nil {
		return nil, fmt.Errorf("trace: the node's answer: %w", err)
	}
	return steps, nil
}

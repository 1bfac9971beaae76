package calls

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/skep-dev/skep/internal/errs"
)

const dryRunCall = "dry-run"

// dryRunKey is the key of a context's *[]dryCall.
type dryRunKey struct{}

// dryCall is a write of a dry run.
type dryCall struct {
	Name string
	Body json.RawMessage
}

// WithDryRun returns a context whose writes go to a copy of the leader's state, each after those before it. It is for one
// goroutine, and only for calls that change nothing but the state, or that ask Table.IsDryRun.
func WithDryRun(ctx context.Context) context.Context {
	return context.WithValue(ctx, dryRunKey{}, new([]dryCall))
}

// IsDryRun reports whether the table has the copy of a dry run. Its calls must leave no trace outside of the store.
func (t *Table) IsDryRun() bool { return t.isDryRun }

// askDryRun adds a write to those of a dry run, and returns its answer. The leader keeps no copy between two calls, so
// it gets the earlier writes again.
func askDryRun[Resp any](ctx context.Context, t *Table, writes *[]dryCall, name string, req any) (resp Resp, _ error) {
	body, err := json.Marshal(req)
	if err != nil {
		return resp, fmt.Errorf("%s: %w", name, err)
	}
	*writes = append(*writes, dryCall{name, body})

	answer, err := Ask(ctx, t, dryRunCall, *writes, t.dryRun)
	if err != nil {
		return resp, err
	}

	err = decode(name, answer, &resp)
	return resp, err
}

// dryRun makes writes on a copy of the state, and returns the answer of the last one.
func (t *Table) dryRun(ctx context.Context, writes []dryCall) (answer json.RawMessage, err error) {
	if t.TrialRaft == nil {
		return nil, errs.NotImplementedf("this manager makes no dry runs")
	}

	fork := t.Store.Fork()
	trial := New(fork, t.TrialRaft(fork), nil)
	trial.isDryRun = true
	for _, build := range t.parts {
		build(trial)
	}

	ctx = context.WithValue(ctx, dryRunKey{}, nil) // a call that asks for another write stays on this copy
	for _, w := range writes {
		if answer, err = trial.Handle(ctx, w.Name, w.Body); err != nil {
			return nil, err
		}
	}

	return answer, nil
}

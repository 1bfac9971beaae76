package control

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Usage implements the call about the use of resources.
type Usage struct {
	// Source returns what nodes have reported to this manager. It returns errs.ErrNotLeader on followers.
	Source func(skepapi.UsageQuery) (skepapi.Usage, error)

	calls *calls.Table
	store *store.Store
}

// Get returns what nodes and tasks have used. Only the leader knows it.
func (a *Usage) Get(ctx context.Context, q skepapi.UsageQuery) (skepapi.Usage, error) {
	return calls.Ask(ctx, a.calls, "usage", q, a.get)
}

func (a *Usage) get(_ context.Context, q skepapi.UsageQuery) (skepapi.Usage, error) {
	v := a.store.View()
	for _, refs := range []struct {
		of   []string
		find func(store.View, string) (id string, err error)
	}{
		{q.Services, func(v store.View, ref string) (string, error) {
			s, err := findService(v, ref)
			if err != nil {
				return "", err
			}
			return s.ID, nil
		}},
		{q.Nodes, func(v store.View, ref string) (string, error) {
			n, err := findNode(v, ref)
			if err != nil {
				return "", err
			}
			return n.ID, nil
		}},
		{q.Tasks, func(v store.View, ref string) (string, error) {
			t, err := findTask(v, ref)
			if errdefs.IsNotFound(err) {
				return ref, nil // it was deleted, but may have run within the hour
			} else if err != nil {
				return "", err
			}
			return t.ID, nil
		}},
	} {
		for i, ref := range refs.of {
			id, err := refs.find(v, ref)
			if err != nil {
				return skepapi.Usage{}, err
			}
			refs.of[i] = id
		}
	}
	if a.Source == nil {
		return skepapi.Usage{}, errs.NotImplementedf("this manager does not measure the use of resources")
	}
	return a.Source(q)
}

package dashboard

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/skepapi"
)

// dryRun is a request that asks the managers whether they would refuse a change. It changes nothing.
type dryRun struct {
	path string
	body any
}

func swarmDryRun(d skepapi.DryRun) *dryRun { return &dryRun{"/skep/dry-run", d} }

func stackDryRun(name string, d skepapi.StackDryRun) *dryRun {
	return &dryRun{stackRoute(name, "dry-run"), d}
}

func proposalDryRun(p skepapi.Proposal) *dryRun { return &dryRun{"/swarm/check", p} }

// send returns the error that the change would get. It returns nil if d is nil, or if the managers are too old to say.
func (d *dryRun) send(ctx context.Context, s *source) error {
	if d == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, changeTime)
	defer cancel()

	err := s.call(ctx, "POST", d.path, nil, d.body, nil)
	if errdefs.IsNotImplemented(err) {
		return nil
	}

	return err
}

package access

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
)

// PermitFiles returns an error unless the client may ship files for a stack. A client that is limited to labels may do so
// for any stack that it could deploy.
func (r *Request) PermitFiles(ctx context.Context, stack string) error {
	switch {
	case r.id == nil || !r.id.Scoped() || slices.Contains(r.id.Stacks, stack):
		return nil
	case len(r.id.Labels) == 0:
		return confine.ForeignFiles(r.id.Name, stack)
	}
	_, err := r.claim(ctx, map[string]string{cluster.LabelStack: stack}, nil)
	return err
}

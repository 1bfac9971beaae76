package grants

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

type updateReq struct {
	Ref    string
	Change skepapi.RightsChange
}

// UpdateGrant changes the rights or the end of a grant, and returns the new rights. Its secrets and sessions stay valid.
func (a *API) UpdateGrant(ctx context.Context, name string, c skepapi.RightsChange) (cluster.ClientRights, error) {
	return calls.Ask(ctx, a.calls, "grant.update", updateReq{name, c}, a.update)
}

func (a *API) update(ctx context.Context, r updateReq) (rights cluster.ClientRights, err error) {
	err = a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		old, err := findGrant(v, r.Ref)
		if err != nil {
			return nil, err
		}
		if rights, err = r.Change.Apply(old.ClientRights, v.Seals()); err != nil {
			return nil, err
		}
		g := *old // written even if it is the same, which shows that this manager still leads
		if end, now := r.Change.Expires, time.Now(); end != nil {
			if old.Expired(now) { // nobody guards the secrets of an access that has ended
				return nil, errs.Conflictf("access %s has expired: remove it, and create it again", old.Name)
			}
			if g.Expires = *end; g.Expired(now) {
				return nil, errs.Invalidf("--expires: %s is in the past", end.UTC().Format(time.RFC3339))
			}
		}
		g.SetRights(rights)
		return []store.Change{store.Grants.Update(&g)}, checkGroupRole(&g)
	})
	return rights, err
}

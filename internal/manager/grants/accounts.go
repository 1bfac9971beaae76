package grants

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// catchUpTime is how long a follower waits for its own change of an account.
const catchUpTime = 5 * time.Second

type signOutReq struct {
	Account string
	Session cluster.Session
}

// SignOut ends a session of an account on all managers.
func (a *API) SignOut(ctx context.Context, account string, s cluster.Session) error {
	if _, err := calls.Ask(ctx, a.calls, "account.sign-out", signOutReq{account, s}, a.signOut); err != nil {
		return err
	}

	_, _ = a.calls.Follow(ctx, catchUpTime) // the session has ended, also if this manager learns it later
	return nil
}

func (a *API) signOut(ctx context.Context, r signOutReq) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		return store.EndSession(v, r.Account, r.Session, time.Now())
	})
}

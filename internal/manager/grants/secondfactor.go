package grants

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/pquerna/otp/hotp"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// CodePeriod is the time step of RFC 6238. Some authenticator apps support no other.
const CodePeriod = 30 * time.Second

// CodeUse is a code of a user who has given the password.
type CodeUse struct {
	Grant string // id
	// Generation is that of the account when the password was checked.
	Generation uint64
	Code       string
	// NewSecret becomes the second factor of an account that has none. Code is then one of NewSecret.
	NewSecret string `json:",omitempty"`
	// Remove removes the second factor.
	Remove bool `json:",omitempty"`
}

var errWrongCode = errors.New("wrong code")

// UseCode reports whether a code is valid, and makes the change that it confirms. The leader decides, so that a code
// works once in the whole swarm.
func (a *API) UseCode(ctx context.Context, use CodeUse) (valid bool, err error) {
	valid, err = calls.Ask(ctx, a.calls, "account.code", use, a.useCode)
	if valid {
		_, _ = a.calls.Follow(ctx, catchUpTime) // if this manager stays behind, the user has to sign in again
	}

	return valid, err
}

func (a *API) useCode(ctx context.Context, use CodeUse) (bool, error) {
	err := a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		account, err := store.AccountToEdit(v, use.Grant)
		if err != nil {
			return nil, err
		}

		isNew := use.NewSecret != ""
		if account.Generation != use.Generation || account.HasSecondFactor() == isNew {
			return nil, errs.Conflictf("the second factor has changed meanwhile: sign in again")
		}

		step := stepOf(use.Code, cmp.Or(use.NewSecret, account.Secret), time.Now())
		if step <= account.LastStep {
			return nil, errWrongCode
		}

		account.LastStep = step
		switch {
		case isNew:
			account.SetSecret(use.NewSecret, step)
		case use.Remove:
			account.SetSecret("", 0)
		}

		return []store.Change{store.PutAccount(&account)}, nil
	})
	if errors.Is(err, errWrongCode) {
		return false, nil
	}

	return err == nil, err
}

// stepOf returns the time step of a code, or 0 if it is wrong. The steps before and after the present one count too,
// since clocks differ and users type slowly.
func stepOf(code, secret string, now time.Time) uint64 {
	present := uint64(now.Unix()) / uint64(CodePeriod.Seconds())
	for _, step := range []uint64{present + 1, present, present - 1} {
		if hotp.Validate(code, step, secret) {
			return step
		}
	}

	return 0
}

// RemoveSecondFactor lets the password of a grant sign in without a code. The grant's sessions end.
func (a *API) RemoveSecondFactor(ctx context.Context, name string) error {
	_, err := calls.Ask(ctx, a.calls, "account.recover", refReq{name}, a.removeSecondFactor)
	return err
}

func (a *API) removeSecondFactor(ctx context.Context, r refReq) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		g, err := findGrant(v, r.Ref)
		if err != nil {
			return nil, err
		}

		account := store.AccountOf(v, g.ID)
		if !account.HasSecondFactor() {
			return nil, errs.Conflictf("access %s has no second factor", g.Name)
		}
		account.SetSecret("", 0)

		return []store.Change{store.PutAccount(&account)}, nil
	})
}

package stack

import (
	"context"
	"fmt"
	"time"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/days"
)

const timeLayout = "2006-01-02 15:04 MST"

// parseExpiry parses the value of --expires. It returns 0 for "never".
func parseExpiry(text string) (time.Duration, error) {
	d, _ := days.ParseDuration(text)
	if d <= 0 && text != "never" {
		return 0, errs.Invalidf("invalid --expires %q: write a time such as 72h or 3d, or never", text)
	}
	return d, nil
}

// planExpiry checks --expires, and sets f.expiry if the deploy must change the stack's expiry.
func (f *sourceFlags) planExpiry(ctx context.Context, user caller, stack string) error {
	switch at := f.Stored.Expires; {
	case f.expires != "":
	case at.IsZero():
		return nil
	case len(f.facts.state.Contents) > 0:
		fmt.Fprintf(user.notes, "Stack %s will be removed with its volumes at %s. To keep it, deploy it with --expires never.\n",
			stack, at.Local().Format(timeLayout))
		return nil
	default: // it is left from a deploy that never began
		f.expires = "never"
	}
	after, err := parseExpiry(f.expires)
	if err != nil {
		return err
	}
	f.expiry = &skepapi.ExpiryRequest{After: after}
	return rawapi.CallJSON(ctx, user.api, "POST", pathOf(stack, "expiry"), skepapi.ExpiryRequest{After: after, DryRun: true}, nil)
}

// setExpiry changes the expiry of the stack if the plan says so.
func (f *sourceFlags) setExpiry(ctx context.Context, user caller) error {
	if f.expiry == nil {
		return nil
	}
	var at time.Time
	err := rawapi.CallJSON(ctx, user.api, "POST", pathOf(f.facts.stack, "expiry"), f.expiry, &at)
	if err == nil && !at.IsZero() {
		fmt.Fprintf(user.out, "Stack %s will be removed with its volumes at %s.\n", f.facts.stack, at.Local().Format(timeLayout))
	}
	return err
}

package poll

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestUntil(t *testing.T) {
	errCheck, errLate := errors.New("check"), errors.New("late")
	for name, c := range map[string]struct {
		check func(ctx context.Context, call int) (bool, error)
		calls int
		want  error
	}{
		"done at once": {func(context.Context, int) (bool, error) { return true, nil }, 1, nil},
		"done later":   {func(_ context.Context, call int) (bool, error) { return call == 3, nil }, 3, nil},
		"an error":     {func(context.Context, int) (bool, error) { return false, errCheck }, 1, errCheck},
		"never done":   {func(context.Context, int) (bool, error) { return false, nil }, 5, errLate},
		"a check that the context ends": {func(ctx context.Context, _ int) (bool, error) {
			<-ctx.Done()
			return false, ctx.Err()
		}, 0, errLate},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeoutCause(t.Context(), 4500*time.Millisecond, errLate)
				defer cancel()
				calls := 0
				err := Until(ctx, time.Second, func() (bool, error) { calls++; return c.check(ctx, calls) })
				if err != c.want || c.calls > 0 && calls != c.calls {
					t.Errorf("%v after %d calls, want %v after %d", err, calls, c.want, c.calls)
				}
			})
		})
	}
}

package keylock

import (
	"context"
	"testing"
	"testing/synctest"
)

func TestKeyed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var k Keyed
		give, err := k.Lock(t.Context(), "a")
		if err != nil {
			t.Fatal(err)
		}
		if other, err := k.Lock(t.Context(), "b"); err != nil {
			t.Fatal(err)
		} else {
			other()
		}
		ctx, cancel := context.WithCancel(t.Context())
		waited := make(chan error)
		go func() { _, err := k.Lock(ctx, "a"); waited <- err }()
		synctest.Wait()
		cancel()
		if err := <-waited; err == nil {
			t.Error("two callers hold the lock of one key")
		}
		give()
		if give, err = k.Lock(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		give()
		if len(k.byKey) > 0 {
			t.Errorf("%d unlocked keys are kept, want none", len(k.byKey))
		}
	})
}

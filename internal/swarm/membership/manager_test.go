package membership

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestConnectionsAreCheckedOnceTheStoreIsComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		completeAt, changed := time.Now().Add(time.Minute), make(chan struct{})
		complete := func() error {
			if time.Now().Before(completeAt) {
				return errors.New("incomplete")
			}
			return nil
		}
		var checks atomic.Int32
		go recheckAfterChanges(t.Context(), changed, complete, func() { checks.Add(1) })
		changed <- struct{}{}
		for want := range int32(2) {
			time.Sleep(50 * time.Second)
			if got := checks.Load(); got != want {
				t.Errorf("%d checks, want %d", got, want)
			}
		}
	})
}

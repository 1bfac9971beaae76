package wakeup

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestShortWaitsAreNotRounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		if got := (<-After(100 * time.Millisecond)).Sub(start); got != 100*time.Millisecond {
			t.Errorf("woken after %v, want 100ms", got)
		}
	})
}

func TestChecksThatStartApartWakeTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now() // a full second
		time.Sleep(600 * time.Millisecond)
		first := After(2 * time.Second)
		time.Sleep(800 * time.Millisecond)
		second := After(2 * time.Second)
		for _, c := range []<-chan time.Time{first, second} {
			if got := (<-c).Sub(start); got != 3*time.Second {
				t.Errorf("woken after %v, want 3s", got)
			}
		}
	})
}

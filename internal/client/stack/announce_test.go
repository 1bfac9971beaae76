package stack

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyALongWaitIsAnnounced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		for _, d := range []time.Duration{time.Second, time.Minute} {
			stop := Announce(&out, d.String())
			time.Sleep(d)
			stop()
		}
		if out.String() != "1m0s\n" {
			t.Errorf("printed %q", out.String())
		}
	})
}

package health

import (
	"log/slog"
	"testing"
	"time"
)

// TestClockIsReportedFromItsLimitsOn checks the limits in both directions: two seconds for a jump, and a minute for
// the distance from the leader.
func TestClockIsReportedFromItsLimitsOn(t *testing.T) {
	for _, sign := range []time.Duration{1, -1} {
		for jump, want := range map[time.Duration]bool{1900 * time.Millisecond: false, 2100 * time.Millisecond: true} {
			var c clock
			c.jump(100*time.Hour, time.Hour)
			if got := c.jump(100*time.Hour+sign*jump, time.Hour) != 0; got != want {
				t.Errorf("a jump by %v is reported: %v", sign*jump, got)
			}
		}
		for skew, want := range map[time.Duration]bool{time.Minute: false, 61 * time.Second: true} {
			b := New(slog.New(slog.DiscardHandler))
			b.SetClockSkew(sign * skew)
			if got := len(b.Warnings()) > 0; got != want {
				t.Errorf("a distance of %v is reported: %v", sign*skew, got)
			}
		}
	}
}

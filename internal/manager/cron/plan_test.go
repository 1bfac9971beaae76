package cron

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cronspec"
)

func TestLastDueTime(t *testing.T) {
	now := time.Date(2026, 12, 24, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		text        string
		since, late time.Duration
		due, next   time.Duration // before and after now; due 0: none
	}{
		{"@every 24h", 23 * time.Hour, time.Hour, 0, time.Hour},
		{"@every 24h", 24*time.Hour + time.Minute, time.Hour, time.Minute, 24*time.Hour - time.Minute},
		{"* * * * *", 300 * 24 * time.Hour, time.Hour, -1, time.Minute}, // due now
		{"0 9 * * *", 24 * time.Hour, time.Hour, 0, 21 * time.Hour},     // three hours ago
		{"0 9 * * *", 24 * time.Hour, 4 * time.Hour, 3 * time.Hour, 21 * time.Hour},
	} {
		times, err := cronspec.Parse(c.text, "")
		if err != nil {
			t.Fatal(err)
		}
		due, next := last(times, now.Add(-c.since), c.late, now)
		want := time.Time{}
		if c.due != 0 {
			want = now.Add(-max(c.due, 0))
		}
		if !due.Equal(want) || !next.Equal(now.Add(c.next)) {
			t.Errorf("%s after %s: due %s, next %s", c.text, c.since, due, next)
		}
	}
}

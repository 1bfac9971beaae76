package days

import (
	"testing"
	"time"
)

func TestTheTimeOfARestoreIncludesTheWholeUnitThatItNames(t *testing.T) {
	now := time.Date(2026, 3, 2, 8, 0, 0, 0, time.FixedZone("", 3600))
	for text, want := range map[string]string{
		"": "0001-01-01 00:00:00", "24h": "2026-03-01 07:00:00", "2026-03-01": "2026-03-01 23:59:59.999", "2026-03-01 12:00": "2026-03-01 12:00:59.999",
		"2026-03-01 12:00:07 UTC": "2026-03-01 12:00:07.999", "2026-03-01T12:00:07+02:00": "2026-03-01 10:00:07.999",
		"-1h": "", "yesterday": "", "2026-02-30": "",
	} {
		if got, err := ParseUntil(text, now); (err != nil) != (want == "") || err == nil && got.UTC().Format(time.DateTime+".999") != want {
			t.Errorf("%q: %v, %v; want %q", text, got, err, want)
		}
	}
}

package cronspec

import (
	"strings"
	"testing"
	"time"
)

func TestNext(t *testing.T) {
	for _, c := range []struct {
		text, zone, after string
		want              []string
	}{
		{"0 3 * * *", "", "2026-12-24T22:00:00Z", []string{"2026-12-25T03:00:00Z", "2026-12-26T03:00:00Z"}},
		{"0 3 * * *", "Europe/Berlin", "2026-12-24T22:00:00Z", []string{"2026-12-25T02:00:00Z"}},
		{"CRON_TZ=Asia/Tokyo 0 3 * * *", "Europe/Berlin", "2026-12-24T12:00:00Z", []string{"2026-12-24T18:00:00Z"}},
		{"@daily", "", "2026-12-24T00:00:00Z", []string{"2026-12-25T00:00:00Z"}},
		{"@every 90s", "", "2026-12-24T00:00:00Z", []string{"2026-12-24T00:01:30Z"}},
		{"0 0 13 * 5", "", "2026-12-24T00:00:00Z", []string{"2026-12-25T00:00:00Z", "2027-01-01T00:00:00Z", "2027-01-08T00:00:00Z", "2027-01-13T00:00:00Z"}}, // Fridays and each 13th

		// 2027-03-28: 02:00 to 03:00 does not exist. 2026-10-25: 02:00 to 03:00 occurs twice.
		{"30 2 * * *", "Europe/Berlin", "2027-03-27T12:00:00Z", []string{"2027-03-28T01:30:00Z", "2027-03-29T00:30:00Z"}},
		{"*/20 2 * * *", "Europe/Berlin", "2027-03-27T12:00:00Z", []string{"2027-03-28T01:00:00Z", "2027-03-29T00:00:00Z"}},
		{"30 2 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z", []string{"2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"}},
		{"30 * * * *", "Europe/Berlin", "2026-10-25T00:00:00Z", []string{"2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z", "2026-10-25T02:30:00Z"}},
		{"@hourly", "Europe/Berlin", "2026-10-25T00:00:00Z", []string{"2026-10-25T01:00:00Z", "2026-10-25T02:00:00Z"}},
		{"0 */2 * * *", "Europe/Berlin", "2026-10-24T23:00:00Z", []string{"2026-10-25T00:00:00Z", "2026-10-25T01:00:00Z", "2026-10-25T03:00:00Z"}},
		{"45 1 * * *", "Australia/Lord_Howe", "2027-04-03T00:00:00Z", []string{"2027-04-03T14:45:00Z", "2027-04-04T15:15:00Z"}}, // set back by half an hour
	} {
		s, err := Parse(c.text, c.zone)
		if err != nil {
			t.Errorf("%s: %v", c.text, err)
			continue
		}
		at, err := time.Parse(time.RFC3339, c.after)
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range c.want {
			if at = s.Next(at); at.UTC().Format(time.RFC3339) != want {
				t.Errorf("%s %s: got %s, want %s", c.text, c.zone, at.UTC().Format(time.RFC3339), want)
				break
			}
		}
	}
}

// TestAYear walks through a year with both changes of daylight saving time: a daily schedule has one
// time on each day.
func TestAYear(t *testing.T) {
	for _, text := range []string{"0 0 * * *", "30 1 * * *", "0 2 * * *", "30 2 * * *", "0 3 * * *"} {
		for _, zone := range []string{"Europe/Berlin", "America/New_York", "America/Santiago", "Australia/Lord_Howe", "Africa/Cairo"} {
			s, err := Parse(text, zone)
			if err != nil {
				t.Fatal(err)
			}
			at := time.Date(2026, 1, 1, 0, 0, 0, 0, s.zone).Add(-time.Second)
			for day := time.Date(2026, 1, 1, 12, 0, 0, 0, s.zone); day.Year() == 2026; day = day.AddDate(0, 0, 1) {
				if at = s.Next(at); at.YearDay() != day.YearDay() {
					t.Errorf("%s in %s: got %s, want a time on %s", text, zone, at, day.Format(time.DateOnly))
					break
				}
			}
		}
	}
}

func TestInvalid(t *testing.T) {
	for _, c := range [][2]string{
		{"", ""}, {"x", ""}, {"* * * *", ""}, {"60 * * * *", ""}, {"0 3 * * * *", ""}, {"@reboot", ""}, {"@triggered", ""}, {"@every x", ""}, {"@every 0s", ""},
		{"0 3 * * *", "Mars/Olympus"}, {"0 3 * * *", "../../etc/passwd"}, {"0 3 * * *", "UTC 1"}, {"CRON_TZ= 0 3 * * *", ""}, {"0 0 30 2 *", ""},
	} {
		if s, err := Parse(c[0], c[1]); err == nil {
			t.Errorf("%q in %q was accepted: %v", c[0], c[1], s)
		}
	}
}

func TestErrorsNameNoOptionsOfTheLibrary(t *testing.T) {
	for _, text := range []string{"0 3 L * *", "0 3 15W * *", "0 3 * * 5#2"} {
		if _, err := Parse(text, ""); err == nil || !strings.Contains(err.Error(), "L, W and # are not supported") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestSchedulesOfRobfig(t *testing.T) {
	after := time.Date(2026, 10, 25, 0, 45, 0, 0, time.UTC) // a Sunday, before 02:00 to 03:00 is repeated in Berlin
	for text, want := range map[string]string{
		"15 0 3 * * *":                         "2026-10-25T03:00:15Z",
		"0 3 * * *":                            "2026-10-25T03:00:00Z",
		"0 0 */2 * 1":                          "2026-10-26T00:00:00Z", // odd days or Mondays
		"CRON_TZ=Europe/Berlin 0 30 * * * *":   "2026-10-25T01:30:00Z",
		"CRON_TZ=Europe/Berlin 0 */50 2 * * *": "2026-10-25T00:50:00Z",
	} {
		s, err := ParseRobfig(text, "")
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if got := s.Next(after).UTC().Format(time.RFC3339); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

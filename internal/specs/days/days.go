// Package days adds the units d (24 hours) and w (7 days) to the durations of Go.
package days

import (
	"fmt"
	"strings"
	"time"

	"github.com/xhit/go-str2duration/v2"
)

// ParseDuration is time.ParseDuration with days and weeks, such as "1d12h".
func ParseDuration(text string) (time.Duration, error) { return time.ParseDuration(ToHours(text)) }

// ToHours rewrites a duration with days or weeks so that time.ParseDuration accepts it. It returns any other text as it is.
func ToHours(text string) string {
	if strings.ContainsAny(text, "dw") {
		if d, err := str2duration.ParseDuration(text); err == nil {
			return d.String()
		}
	}
	return text
}

// ParseUntil parses the option --time. The result is the end of the day, minute or second that it names, or zero if it is empty.
func ParseUntil(text string, now time.Time) (time.Time, error) {
	if age, err := ParseDuration(text); err == nil && age >= 0 {
		return now.Add(-age), nil
	}
	for layout, unit := range map[string]time.Duration{
		time.DateOnly: 24 * time.Hour, "2006-01-02 15:04": time.Minute, time.DateTime: time.Second, time.RFC3339: time.Second,
	} {
		if t, err := time.Parse(layout, strings.TrimSuffix(text, " UTC")); err == nil {
			return t.Add(unit - 1), nil
		}
	}
	if text != "" {
		return time.Time{}, fmt.Errorf(`--time %q is neither a time such as "2026-03-01 12:00" nor an age such as 24h`, text)
	}
	return time.Time{}, nil
}

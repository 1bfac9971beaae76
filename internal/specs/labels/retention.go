package labels

import (
	"cmp"
	"fmt"
	"strings"
)

// NoRetention is the text of a Retention that keeps nothing.
const NoRetention = "none"

// ParseRetention parses a value of the label skep.backup.keep, or NoRetention. The result is not nil.
func ParseRetention(s string) (Retention, error) {
	if s == NoRetention {
		return Retention{}, nil
	}
	return retention(s)
}

// String returns the retention as ParseRetention reads it.
func (r Retention) String() string {
	var entries []string
	for _, period := range []string{"last", "hourly", "daily", "weekly", "monthly", "yearly"} {
		if r[period] > 0 {
			entries = append(entries, fmt.Sprintf("%s=%d", period, r[period]))
		}
	}
	return cmp.Or(strings.Join(entries, ","), NoRetention)
}

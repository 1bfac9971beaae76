// Package wakeup aligns the periodic checks of a daemon. Waking an idle process takes more CPU time than most of these
// checks do, so they all run at full seconds and share one wake-up.
package wakeup

import "time"

// After is time.After for the full second that is nearest to d from now. If d is less than a second, it is not rounded.
func After(d time.Duration) <-chan time.Time {
	if d < time.Second {
		return time.After(d)
	}
	now := time.Now()
	return time.After(now.Add(d).Round(time.Second).Sub(now))
}

// Package wakeup aligns the periodic checks of a daemon. Waking an idle process takes more CPU time than most of these
// checks do, so they all run at full seconds and share one wake-up.
package wakeup

import "time"

// After is time.After for the full second that is nearest to d from now. d is at least a second.
func After(d time.Duration) <-chan time.Time {
	now := time.Now()
	return time.After(now.Add(d).Round(time.Second).Sub(now))
}

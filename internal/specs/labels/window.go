package labels

import (
	"strings"
	"time"
)

// Window is a time of each day. The zero value is the whole day.
type Window struct {
	from, to time.Duration // since midnight
	zone     *time.Location
}

// window parses HH:MM-HH:MM [ZONE].
func window(s string) (w Window, err error) {
	hours, name, _ := strings.Cut(strings.TrimSpace(s), " ")
	from, to, found := strings.Cut(hours, "-")
	start, err1 := time.Parse("15:04", from)
	end, err2 := time.Parse("15:04", to)
	zone, err3 := time.LoadLocation(strings.TrimSpace(name))
	if !found || err1 != nil || err2 != nil || err3 != nil || zone == time.Local || start.Equal(end) {
		return w, badValue(s)
	}
	midnight := start.Truncate(24 * time.Hour)
	return Window{start.Sub(midnight), end.Sub(midnight), zone}, nil
}

// Wait returns how long it takes from t until the window is open. It returns 0 if it is.
func (w Window) Wait(t time.Time) time.Duration {
	if w.zone == nil {
		return 0
	}
	t = t.In(w.zone)
	timeOfDay := time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute + time.Duration(t.Second())*time.Second
	open := timeOfDay >= w.from && timeOfDay < w.to
	if w.to < w.from { // over midnight
		open = timeOfDay >= w.from || timeOfDay < w.to
	}
	if open {
		return 0
	}
	return (w.from - timeOfDay + 24*time.Hour) % (24 * time.Hour)
}

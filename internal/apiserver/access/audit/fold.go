package audit

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	// repeatTime is how long the repetitions of a failure or a sign-in are counted instead of recorded.
	repeatTime = 10 * time.Minute
	// sweepTime is the interval of sweep, and the pause after which a burst of repetitions is over.
	sweepTime = 2 * time.Second
	// maxDistinct is the number of a client's series at each level of keysOf.
	maxDistinct = 100
	// maxSeries is the number of series above which new ones have only the last level, of which a client has few.
	maxSeries = 10_000
)

// folder counts the repetitions of requests. The zero value is ready to use.
type folder struct {
	mu     sync.Mutex
	series map[seriesKey]*series
	counts map[string]int // of series, by the client in their key
}

type seriesKey struct{ client, request string }

// series is a recorded request with its repetitions in repeatTime.
type series struct {
	end      time.Time
	omitted  int             // repetitions that no record has reported yet
	since    time.Time       // of the first of them
	last     skepapi.Audited // the last of them
	active   bool            // it was repeated since the last sweep
	reported bool            // the first burst was reported; later repetitions wait for the end of the series
}

// keysOf returns the keys of the series to which a record can belong, at three levels: the same request, the same
// action and status, and any failure or success of the client. A client that varies its requests or its address soon
// reaches maxDistinct at a level, and is then counted at the next.
func keysOf(r *skepapi.Audited) [3]seriesKey {
	client, _ := grants.ClientOf(r)
	sender := client
	if r.Client != "" {
		sender = r.Client // a user of the OpenID provider does not use up the series of its group
	}
	action := fmt.Sprintln(r.Status, grants.ActionOf(r))
	request := fmt.Sprintf("%s%s %q %q %q", action, grants.SourceOf(r), r.Path, r.Object, r.Error)
	// Requests without valid credentials are told apart only by their source, since a scanner's paths say nothing.
	if r.Status == http.StatusUnauthorized && !grants.IsSignIn(r) {
		action, request = "unknown", "unknown "+grants.SourceOf(r)
	}
	return [3]seriesKey{{sender, request}, {sender, action}, {client, fmt.Sprint(r.Status >= http.StatusBadRequest)}}
}

// isRead reports whether a record is of a read of secrets. An open page of the dashboard repeats it every few seconds.
func isRead(r *skepapi.Audited) bool {
	return r.Method == http.MethodGet && r.Status == http.StatusOK && !grants.IsSignIn(r)
}

// fold reports whether a record was counted as a repetition.
func (f *folder) fold(r skepapi.Audited, now time.Time) bool {
	keys := keysOf(&r)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.series == nil {
		f.series, f.counts = map[seriesKey]*series{}, map[string]int{}
	}
	for level, key := range keys {
		if level > 0 && isRead(&r) { // the log must name all that was read
			return false
		}
		if s := f.series[key]; s != nil {
			if s.omitted == 0 {
				s.since = now
			}
			s.omitted, s.last, s.active = s.omitted+1, r, true
			return true
		}
		// The record begins a new series at this level if the client has room for one. The last level always has room.
		if level == len(keys)-1 || f.counts[key.client] < (level+1)*maxDistinct && len(f.series) < maxSeries {
			f.series[key] = &series{end: now.Add(repeatTime)}
			f.counts[key.client]++
			break
		}
	}
	return false
}

// sweep ends the series whose time is over or, with all, every series. It returns a summary record for the unreported
// repetitions of each series that ends, and for the first burst of each other series once that burst is over.
func (f *folder) sweep(now time.Time, all bool) (summaries []skepapi.Audited) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for key, s := range f.series {
		over := all || !now.Before(s.end)
		if s.omitted > 0 && (over || !s.active && !s.reported) {
			r := s.last
			r.Time, r.Omitted = now.UTC(), s.omitted
			r.Error = strings.TrimSpace(fmt.Sprintf("[%d more like this since %s] %s", s.omitted, s.since.UTC().Format(time.RFC3339), r.Error))
			summaries = append(summaries, r)
			s.omitted, s.reported = 0, true
		}
		s.active = false
		if over {
			delete(f.series, key)
			if f.counts[key.client]--; f.counts[key.client] == 0 {
				delete(f.counts, key.client)
			}
		}
	}
	slices.SortFunc(summaries, func(a, b skepapi.Audited) int { return strings.Compare(a.Path, b.Path) })
	return summaries
}

package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"
)

// cookieSeen has the time of the last visit to the page of events.
const cookieSeen = "skep-seen"

// eventRow is one event, or several of the same kind in a row.
type eventRow struct {
	ID     string
	At     time.Time
	Kind   string
	Name   string
	URL    string
	What   string
	Detail string
	New    bool
	Times  int
}

// eventTime is the time that the daemon has to send the events that it still knows.
const eventTime = 10 * time.Second

func showEvents(ctx context.Context, v *visit) (*view, error) {
	all, err := cached(ctx, v.source, "events", func(ctx context.Context) ([]events.Message, error) { return v.pastEvents(ctx) })
	if err != nil {
		return nil, err
	}
	seen, _ := lastVisit(v.Request)
	query, newCount, lastActor := v.FormValue("q"), 0, ""
	var rows []eventRow
	for _, e := range slices.Backward(all) {
		// A task that has failed changes once more, so of consecutive events of a task only the newest is shown.
		if isRedundant(e) || e.Type == taskEvent && e.Actor.ID == lastActor {
			continue
		}
		lastActor = e.Actor.ID
		row := eventOf(e)
		row.New = !seen.IsZero() && row.At.After(seen)
		if row.New {
			newCount++
		}
		if !matches(query, row.Kind, row.Name, row.What, row.Detail) {
			continue
		}
		if n := len(rows); n > 0 && rows[n-1].Kind == row.Kind && rows[n-1].Name == row.Name && rows[n-1].What == row.What && rows[n-1].Detail == row.Detail && rows[n-1].New == row.New {
			rows[n-1].Times++
			continue
		}
		if len(rows) == maxRows {
			break
		}
		rows = append(rows, row)
	}
	return &view{
		Title: "Events", Section: "events", Template: "events", Data: map[string]any{"Rows": rows, "News": newCount, "Seen": seen, "Query": query},
		Search: search{Action: Path + "events", Label: "Filter events", Value: query, Live: true},
	}, nil
}

// isRedundant reports whether the page omits an event because another one tells users the same. Of a task's state
// changes only its failure is shown, and no event of its container.
func isRedundant(e events.Message) bool {
	switch e.Type {
	case taskEvent:
		return !slices.Contains([]string{"failed", "rejected", "orphaned"}, e.Actor.Attributes["state"]) || e.Action == events.ActionRemove
	case events.ContainerEventType:
		return e.Actor.Attributes["com.docker.swarm.task.id"] != "" || e.Action == events.ActionCreate
	case events.ConfigEventType:
		return e.Action != events.ActionCreate && contentName.MatchString(e.Actor.Attributes["name"])
	case events.NetworkEventType:
		return e.Action == events.ActionConnect || e.Action == events.ActionDisconnect
	}
	return false
}

// lastVisit returns when the browser had the page of events open before this visit, and the cookie
// that remembers this one. Requests within an hour are one visit.
func lastVisit(r *http.Request) (before time.Time, cookie *http.Cookie) {
	var previousVisit, lastRequest int64
	if c, err := r.Cookie(cookieSeen); err == nil {
		_, _ = fmt.Sscanf(c.Value, "%d.%d", &previousVisit, &lastRequest) // a malformed cookie counts as no visit
	}
	now := time.Now().Unix()
	if now-lastRequest > 3600 {
		previousVisit = lastRequest
	}
	if previousVisit > 0 {
		before = time.Unix(previousVisit, 0)
	}
	return before, &http.Cookie{
		Name: cookieSeen, Value: fmt.Sprintf("%d.%d", previousVisit, now), Path: Path, MaxAge: 365 * 86400,
		HttpOnly: true, SameSite: http.SameSiteLaxMode, Secure: r.TLS != nil,
	}
}

// pastEvents returns the events that the daemon still knows, the oldest first.
func (s *source) pastEvents(ctx context.Context) (all []events.Message, err error) {
	ctx, cancel := context.WithTimeout(ctx, eventTime)
	defer cancel()
	now := time.Now()
	// Since is one second after the epoch. With Until, the stream ends instead of waiting for new events.
	r := s.api.Events(ctx, client.EventsListOptions{Since: "1", Until: fmt.Sprintf("%d.%09d", now.Unix(), now.Nanosecond()), Filters: eventTypes()})
	for {
		select {
		case e := <-r.Messages:
			if !isNoise(e) {
				all = append(all, e)
			}
		case err := <-r.Err:
			// EOF is the normal end of the stream. After another error, the events that have arrived are still shown.
			if len(all) > 0 || err == nil || strings.Contains(err.Error(), "EOF") {
				err = nil
			}
			slices.SortStableFunc(all, func(a, b events.Message) int { return cmp.Compare(a.TimeNano, b.TimeNano) })
			return all, err
		}
	}
}

// contentName matches the names of the configs in which revisions store what should run.
var contentName = regexp.MustCompile(`^(.+)\.revision\.(\d+)$`)

// pastTense returns the past tense of an action, such as "created" for "create".
func pastTense(action string) string {
	switch {
	case action == "tag" || action == "untag" || action == "stop":
		return action + action[len(action)-1:] + "ed"
	case strings.ContainsAny(action, "_: "):
		return strings.ReplaceAll(action, "_", " ")
	case strings.HasSuffix(action, "e"):
		return action + "d"
	}
	return action + "ed"
}

// eventOf describes an event.
func eventOf(e events.Message) eventRow {
	attrs := e.Actor.Attributes
	row := eventRow{
		ID: fmt.Sprintf("e%d-%s", e.TimeNano, e.Actor.ID[:min(12, len(e.Actor.ID))]), At: time.Unix(0, e.TimeNano), Times: 1,
		Kind: string(e.Type), Name: cmp.Or(attrs["name"], e.Actor.ID), What: pastTense(string(e.Action)),
	}
	if m := contentName.FindStringSubmatch(row.Name); m != nil && e.Type == events.ConfigEventType {
		row.Kind, row.Name, row.URL, row.What = "stack", m[1], Path+"stacks/"+m[1], "got revision "+m[2]
	}
	switch e.Type {
	case events.ServiceEventType, events.NodeEventType, events.ContainerEventType:
		if e.Action != events.ActionRemove && e.Action != events.ActionDestroy {
			row.URL = Path + string(e.Type) + "s/" + e.Actor.ID
		}
	case taskEvent:
		row.URL, row.What = Path+"tasks/"+e.Actor.ID, cmp.Or(attrs["state"], row.What)
		row.Name, row.Detail = strings.TrimSuffix(row.Name, "."+e.Actor.ID), attrs["reason"]
		return row
	}
	var details []string
	for _, key := range slices.Sorted(maps.Keys(attrs)) {
		if what, isNew := strings.CutSuffix(key, ".new"); isNew {
			details = append(details, fmt.Sprintf("%s: %s → %s", what, cmp.Or(attrs[what+".old"], "none"), attrs[key]))
		}
	}
	if code := attrs["exitCode"]; code != "" && code != "0" {
		details = append(details, "exit code "+code)
	}
	row.Detail = strings.Join(details, ", ")
	return row
}

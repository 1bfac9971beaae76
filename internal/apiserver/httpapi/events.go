package httpapi

import (
	"net/http"
	"strings"
	"time"

	"github.com/moby/moby/api/types"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/errs"
)

// eventHandlers serves the events of this host and, on a manager, of the swarm.
type eventHandlers struct{ bus *eventbus.Bus }

func (h *eventHandlers) routes() []route {
	return []route{{"GET /events", reads, streaming, 0, h.events}}
}

func (h *eventHandlers) events(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	since, err := timeParam(q, "since")
	if err != nil {
		return err
	}
	if q.Get("since") == "0" {
		since = time.Unix(0, 0) // all events that the daemon keeps
	}
	until, err := timeParam(q, "until")
	if err != nil {
		return err
	}
	if !until.IsZero() && until.Before(since) {
		return errs.Invalidf("`since` time (%s) cannot be after `until` time (%s)", q.Get("since"), q.Get("until"))
	}
	filters, err := knownFilters(r, filters.Events)
	if err != nil {
		return err
	}
	// timeParam has turned "0" into no limit. With since, it means the past events only.
	if !since.IsZero() && until.IsZero() && q.Get("until") == "0" {
		until = time.Now()
	}
	contentType := eventsType(r)
	out := beginStream(w, contentType)
	legacy, skipImageCreate := apiBefore(r, "1.52"), apiBefore(r, "1.46")
	isVisible := rightsOf(r).Events(r.Context())
	err = h.bus.Listen(r.Context(), since, until, filters, func(m events.Message) error {
		if isVisible != nil && !isVisible(m) {
			return nil
		}
		if skipImageCreate && m.Type == events.ImageEventType && m.Action == events.ActionCreate {
			return nil // Docker does not send it to these clients
		}

		if rightsOf(r).HidesData() {
			m = access.MaskEvent(m)
		}

		var v any = m
		if legacy {
			v = legacyEvent(m)
		}
		if contentType == types.MediaTypeJSONSequence {
			if _, err := w.Write([]byte{0x1e}); err != nil { // the record separator of RFC 7464
				return err
			}
		}
		return out.line(v)
	})
	if r.Context().Err() != nil {
		return nil
	}
	return err
}

// eventsType selects the format of the stream from what the client accepts.
func eventsType(r *http.Request) string {
	accept := strings.Join(r.Header.Values("Accept"), ",")
	if apiBefore(r, "1.52") {
		return types.MediaTypeJSON
	}
	for _, t := range []string{types.MediaTypeJSONLines, types.MediaTypeNDJSON, types.MediaTypeJSONSequence} {
		if strings.Contains(accept, t) {
			return t
		}
	}
	return types.MediaTypeJSON
}

// legacyEvent adds fields that events of containers and images had before there were actors.
// Clients up to 1.51 may read them.
func legacyEvent(m events.Message) any {
	type legacy struct {
		Status string `json:"status,omitempty"`
		ID     string `json:"id,omitempty"`
		From   string `json:"from,omitempty"`
		events.Message
	}
	switch m.Type {
	case events.ContainerEventType:
		return legacy{string(m.Action), m.Actor.ID, m.Actor.Attributes["image"], m}
	case events.ImageEventType:
		return legacy{string(m.Action), m.Actor.ID, "", m}
	}
	return m
}

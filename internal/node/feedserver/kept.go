package feedserver

import (
	"encoding/json"
	"net/http"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/requests"
)

// kept stores the failed and slow requests of the gateway. It bounds each field, because the gateway faces the internet.
func (h *handlers) kept(w http.ResponseWriter, r *http.Request) error {
	body, err := readBody(w, r, maxLoad)
	if err != nil {
		return err
	}

	var sent []feed.KeptRequest
	if err := json.Unmarshal(body, &sent); err != nil {
		return errs.Invalidf("kept requests: %v", err)
	}

	var entries []requests.Entry
	for _, k := range sent {
		name := h.routes.name(k.Service)
		if name == "" || !feed.ValidRequestID(k.ID) {
			continue
		}

		stack, _, _ := strings.Cut(name, "_")
		entries = append(entries, requests.Entry{Owner: stack, Client: k.Client, Request: skepapi.Request{
			ID: k.ID, Time: k.Time.UTC(), Status: k.Status, Duration: k.Duration, Service: k.Service,
			Method: sanitize.Summary(k.Method, 20), Host: sanitize.Summary(k.Host, 253), Path: sanitize.Summary(k.Path, 210),
			Task: sanitize.Summary(k.Task, 64), Reason: sanitize.Summary(k.Reason, 200),
		}})
	}

	// The gateway must not send them again: they are found until the daemon restarts.
	if err := h.cfg.Keep(entries); err != nil {
		h.cfg.Log.Debug("failed requests are not stored", "err", err)
	}

	return nil
}

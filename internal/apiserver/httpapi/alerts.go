package httpapi

import (
	"context"
	"net/http"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Alerts lists and mutes alerts, and keeps their receivers. *alerts.API implements it.
type Alerts interface {
	Alerts(ctx context.Context) (skepapi.AlertList, error)
	Problems(ctx context.Context) ([]skepapi.ProblemStatus, error)
	Timeline(ctx context.Context, q skepapi.TimelineQuery) ([]cluster.Happening, error)
	Mute(ctx context.Context, req skepapi.MuteRequest, rights *cluster.ClientRights) (cluster.Mute, error)
	Receivers(ctx context.Context) ([]skepapi.ReceiverStatus, error)
	PutReceiver(ctx context.Context, spec cluster.ReceiverSpec) (skepapi.ReceiverStatus, error)
	UpdateReceiver(ctx context.Context, name string, change skepapi.ReceiverChange) (skepapi.ReceiverStatus, error)
	RemoveReceiver(ctx context.Context, name string) error
	TestReceiver(ctx context.Context, name string) (skepapi.ReceiverStatus, error)
}

// alertHandlers serves alerts and their receivers.
type alertHandlers struct{ control func() (Alerts, error) }

func (h *alertHandlers) routes() []route {
	return []route{
		{"GET /skep/problems", reads, listing, 0, callHandler(h.control, Alerts.Problems)},
		{"GET /skep/alerts", reads, listing, 0, callHandler(h.control, Alerts.Alerts)},
		{"GET /skep/timeline", reads, slow, 0, h.timeline},
		{"POST /skep/alerts/mute", writes, slow, tiny, h.mute},
		{"GET /skep/alert-receivers", reads, quick, 0, callHandler(h.control, Alerts.Receivers)},
		{"POST /skep/alert-receivers", writes, slow, spec, h.put},
		{"POST /skep/alert-receivers/{name}/update", writes, slow, spec, h.update},
		{"POST /skep/alert-receivers/{name}/test", writes, slow, 0, h.test},
		{"DELETE /skep/alert-receivers/{name}", writes, slow, 0, h.remove},
	}
}

func (h *alertHandlers) timeline(w http.ResponseWriter, r *http.Request) error {
	since, until, err := periodParams(r.URL.Query(), time.Now().Add(-cluster.TimelineAge))
	if err != nil {
		return err
	}
	return callHandler(h.control, func(c Alerts, ctx context.Context) ([]cluster.Happening, error) {
		return c.Timeline(ctx, skepapi.TimelineQuery{Since: since, Until: until, Stack: r.URL.Query().Get("stack")})
	})(w, r)
}

func (h *alertHandlers) mute(w http.ResponseWriter, r *http.Request) error {
	var req skepapi.MuteRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	return callHandler(h.control, func(c Alerts, ctx context.Context) (cluster.Mute, error) {
		return c.Mute(ctx, req, rightsOf(r).Rights())
	})(w, r)
}

func (h *alertHandlers) put(w http.ResponseWriter, r *http.Request) error {
	var spec cluster.ReceiverSpec
	if err := readJSON(r, &spec); err != nil {
		return err
	}
	return callHandler(h.control, func(c Alerts, ctx context.Context) (skepapi.ReceiverStatus, error) {
		return c.PutReceiver(ctx, spec)
	})(w, r)
}

func (h *alertHandlers) update(w http.ResponseWriter, r *http.Request) error {
	var change skepapi.ReceiverChange
	if err := readJSON(r, &change); err != nil {
		return err
	}
	return callHandler(h.control, func(c Alerts, ctx context.Context) (skepapi.ReceiverStatus, error) {
		return c.UpdateReceiver(ctx, r.PathValue("name"), change)
	})(w, r)
}

func (h *alertHandlers) test(w http.ResponseWriter, r *http.Request) error {
	return callHandler(h.control, func(c Alerts, ctx context.Context) (skepapi.ReceiverStatus, error) {
		return c.TestReceiver(ctx, r.PathValue("name"))
	})(w, r)
}

func (h *alertHandlers) remove(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	return noContent(w, c.RemoveReceiver(r.Context(), r.PathValue("name")))
}

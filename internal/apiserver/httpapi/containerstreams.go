package httpapi

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/net/websocket"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

// ContainerStreams is the part of the engine that reads the output of containers and connects
// clients to them.
type ContainerStreams interface {
	Inspect(ctx context.Context, ref string, size bool) (container.InspectResponse, error)
	Stats(ctx context.Context, ref string) (container.StatsResponse, error)
	Logs(ctx context.Context, ref string, opts engine.LogsOptions, head func(tty bool), yield func(engine.LogEntry) error) error
	Attach(ctx context.Context, ref string, opts engine.AttachOptions) error
}

// streamHandlers serves logs, statistics and attached clients of containers.
type streamHandlers struct {
	engine ContainerStreams
	log    *slog.Logger
}

func (h *streamHandlers) routes() []route {
	return []route{
		{"GET /containers/{id}/logs", reads, streaming, 0, h.logs},
		{"GET /containers/{id}/stats", reads, streaming, 0, h.stats},
		{"POST /containers/{id}/attach", writes, streaming, 0, h.attach},
		{"GET /containers/{id}/attach/ws", writes, streaming, 0, h.attachWebsocket},
	}
}

func (h *streamHandlers) logs(w http.ResponseWriter, r *http.Request) error {
	return streamLogs(w, r, func(opts engine.LogsOptions, head func(tty bool), yield func(engine.LogEntry) error) error {
		return h.engine.Logs(r.Context(), r.PathValue("id"), opts, head, yield)
	})
}

// stats streams one sample a second, or answers with a single one.
func (h *streamHandlers) stats(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	follow := q.Get("stream") == "" || boolParam(q, "stream")
	id := r.PathValue("id")
	first, err := h.engine.Stats(r.Context(), id)
	if err != nil {
		return err
	}
	if !follow {
		if boolParam(q, "one-shot") {
			return writeJSON(w, r, http.StatusOK, first)
		}
		second, err := h.nextSample(r, id, first)
		if err != nil {
			return err
		}
		return writeJSON(w, r, http.StatusOK, second)
	}
	out := beginStream(w, "application/json")
	for sample := first; ; {
		if err := out.line(sample); err != nil {
			return err
		}
		next, err := h.nextSample(r, id, sample)
		if err != nil {
			if errors.Is(err, r.Context().Err()) || errdefs.IsNotFound(err) {
				return nil
			}
			return err
		}
		sample = next
	}
}

// statsInterval is the time between two samples of statistics.
const statsInterval = time.Second

// nextSample waits for one interval and takes a sample. The sample includes the time and the CPU counters of the
// previous one, from which clients compute rates.
func (h *streamHandlers) nextSample(r *http.Request, id string, previous container.StatsResponse) (container.StatsResponse, error) {
	select {
	case <-time.After(statsInterval):
	case <-r.Context().Done():
		return container.StatsResponse{}, r.Context().Err()
	}
	next, err := h.engine.Stats(r.Context(), id)
	if err != nil {
		return next, err
	}
	next.PreRead, next.PreCPUStats = previous.Read, previous.CPUStats
	return next, nil
}

// attach connects the client to the streams of a container.
func (h *streamHandlers) attach(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	id := r.PathValue("id")
	c, err := h.engine.Inspect(r.Context(), id, false)
	if err != nil {
		return err
	}
	if err := exchangeOf(r).discardBody(r); err != nil {
		return err
	}
	tty := c.Config != nil && c.Config.Tty
	conn, ctx := newLazyConn(w, r, streamType(r, tty), boolParam(q, "stdin"))
	opts := engine.AttachOptions{
		Stream: boolParam(q, "stream"), Logs: boolParam(q, "logs"),
		DetachKeys: q.Get("detachKeys"), Ready: conn.open,
		Streams: streamsOf(conn, tty, boolParam(q, "stdout"), boolParam(q, "stderr")),
	}
	err = h.engine.Attach(ctx, id, opts)
	if err != nil && conn.opened() && !errors.Is(err, ctx.Err()) {
		h.log.Debug("attached client disconnected", "container", id, "err", err)
		// Tell a client that was dropped for reading too slowly, or it would take the output for complete. The stream of
		// a terminal has no frames for errors.
		if errors.Is(err, engine.ErrSlow) && !tty {
			frame(conn, byte(stdcopy.Systemerr), []byte(err.Error()))
		}
	}
	return conn.finish(err)
}

// attachWebsocket is attach for browsers. As in Docker, the output streams are not framed, so
// the client cannot tell them apart.
func (h *streamHandlers) attachWebsocket(w http.ResponseWriter, r *http.Request) error {
	if _, err := h.engine.Inspect(r.Context(), r.PathValue("id"), false); err != nil {
		return err
	}
	if r.Header.Get("Sec-WebSocket-Key") == "" {
		return errs.Invalidf("this is for websockets: the request does not ask for one")
	}
	exchangeOf(r).begun() // records the request in the audit log
	raw := &hijackable{ResponseWriter: w}
	websocket.Server{Handler: func(conn *websocket.Conn) {
		conn.PayloadType = websocket.BinaryFrame
		h.serveWebsocket(conn, &clientInput{r: conn, conn: raw.conn}, r)
	}}.ServeHTTP(raw, r)
	return nil
}

func (h *streamHandlers) serveWebsocket(conn *websocket.Conn, in *clientInput, r *http.Request) {
	q, id := r.URL.Query(), r.PathValue("id")
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	in.onHangup(ctx, boolParam(q, "stdin"), cancel)
	opts := engine.AttachOptions{Stream: boolParam(q, "stream"), Logs: boolParam(q, "logs"), DetachKeys: q.Get("detachKeys")}
	if boolParam(q, "stdin") {
		opts.Streams.Stdin = in
	}
	if boolParam(q, "stdout") {
		opts.Streams.Stdout = conn
	}
	if boolParam(q, "stderr") {
		opts.Streams.Stderr = conn
	}
	if err := h.engine.Attach(ctx, id, opts); err != nil && !errors.Is(err, ctx.Err()) {
		h.log.Debug("attached client disconnected", "container", id, "err", err)
	}
}

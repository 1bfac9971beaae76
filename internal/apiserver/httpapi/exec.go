package httpapi

import (
	"context"
	"io"
	"net/http"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

// Execs is the part of the engine that runs further processes in containers.
type Execs interface {
	ExecCreate(ctx context.Context, ref string, req container.ExecCreateRequest) (string, error)
	// ExecStart starts a process. size is height and width. ready is called when the streams are needed; it may be
	// nil if detach is set.
	ExecStart(ctx context.Context, id string, detach bool, size *[2]uint, streams engine.Streams, ready func()) error
	ExecResize(ctx context.Context, id string, height, width uint32) error
	ExecInspect(ctx context.Context, id string) (container.ExecInspectResponse, error)
}

// execHandlers serves processes that are started in running containers.
type execHandlers struct{ engine Execs }

func (h *execHandlers) routes() []route {
	return []route{
		{"POST /containers/{id}/exec", writes, slow, huge, h.create},
		{"POST /exec/{id}/start", writes, streaming, tiny, h.start},
		{"POST /exec/{id}/resize", writes, slow, 0, h.resize},
		{"GET /exec/{id}/json", reads, quick, 0, h.inspect},
	}
}

func (h *execHandlers) create(w http.ResponseWriter, r *http.Request) error {
	var req container.ExecCreateRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	if len(req.Cmd) == 0 {
		return errs.Invalidf("No exec command specified")
	}
	id, err := h.engine.ExecCreate(r.Context(), r.PathValue("id"), req)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusCreated, container.ExecCreateResponse{ID: id})
}

func (h *execHandlers) start(w http.ResponseWriter, r *http.Request) error {
	var req container.ExecStartRequest
	if err := readOptionalJSON(r, &req); err != nil {
		return err
	}
	if req.ConsoleSize != nil && !req.Tty {
		return errs.Invalidf("console size is only supported when TTY is enabled")
	}
	id := r.PathValue("id")
	if req.Detach {
		if err := h.engine.ExecStart(r.Context(), id, true, req.ConsoleSize, engine.Streams{}, nil); err != nil {
			return err
		}
		w.WriteHeader(http.StatusOK)
		return nil
	}
	exec, err := h.engine.ExecInspect(r.Context(), id)
	if err != nil {
		return err
	}
	conn, ctx := newLazyConn(w, r, streamType(r, req.Tty), exec.OpenStdin)
	streams := streamsOf(conn, req.Tty, exec.OpenStdout, exec.OpenStderr)
	if boolParam(r.URL.Query(), "kill") {
		var hangUp context.CancelFunc
		ctx, hangUp = context.WithCancel(ctx)
		defer hangUp()

		streams.Kill = true
		if streams.Stdin != nil {
			streams.Stdin = finalInput{streams.Stdin, hangUp}
		}
	}
	err = h.engine.ExecStart(ctx, id, false, req.ConsoleSize, streams, conn.open)
	if err != nil && conn.opened() && conn.err == nil && ctx.Err() == nil {
		// As in Docker, an error after the upgrade is written to the stream, unless the upgrade has failed or the client
		// has gone.
		if req.Tty {
			conn.Write([]byte(err.Error() + "\r\n"))
		} else {
			frame(conn, frameStderr, []byte(err.Error()+"\r\n"))
		}
	}
	return conn.finish(err)
}

// finalInput is the input of a client that has gone when its input ends. That shows at once, on any kind of connection.
type finalInput struct {
	io.ReadCloser
	hangUp func()
}

func (in finalInput) Read(p []byte) (int, error) {
	n, err := in.ReadCloser.Read(p)
	if err != nil {
		in.hangUp()
	}

	return n, err
}

func (h *execHandlers) resize(w http.ResponseWriter, r *http.Request) error {
	height, width, err := terminalSize(r)
	if err != nil {
		return err
	}
	return h.engine.ExecResize(r.Context(), r.PathValue("id"), height, width)
}

func (h *execHandlers) inspect(w http.ResponseWriter, r *http.Request) error {
	exec, err := h.engine.ExecInspect(r.Context(), r.PathValue("id"))
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, exec)
}

package httpapi

import (
	"context"
	"net"
	"net/http"
	"strconv"

	"github.com/skep-dev/skep/internal/errs"
)

// ContainerPorts is the part of the engine that connects to programs in containers.
type ContainerPorts interface {
	// DialPort connects to a TCP port in the network namespace of a container.
	DialPort(ctx context.Context, ref string, port uint16) (net.Conn, error)
}

// portHandlers serves connections to ports of containers that are not published.
type portHandlers struct{ engine ContainerPorts }

func (h *portHandlers) routes() []route {
	return []route{
		{"POST /skep/containers/{id}/connect", writes, streaming, 0, h.connect},
	}
}

// connect connects the client to a port. The answer is that of attach.
func (h *portHandlers) connect(w http.ResponseWriter, r *http.Request) error {
	port, err := strconv.ParseUint(r.URL.Query().Get("port"), 10, 16)
	if err != nil || port == 0 {
		return errs.Invalidf("invalid port %q", r.URL.Query().Get("port"))
	}
	if err := exchangeOf(r).discardBody(r); err != nil {
		return err
	}
	to, err := h.engine.DialPort(r.Context(), r.PathValue("id"), uint16(port))
	if err != nil {
		return err
	}
	defer to.Close()
	client, in, err := hijack(w)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := accept(client, r, "application/octet-stream"); err != nil {
		return err
	}
	splice(r.Context(), client, in, to, to, 0) // 0: the client may send for any time after the output ends
	return nil
}

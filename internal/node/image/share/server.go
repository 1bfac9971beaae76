package share

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// BlobRoute is the route of ServeBlob, with two digests and a number.
const BlobRoute = "GET /{image}/{blob}/{offset}"

// stallTime is how long either side waits for the other to send or take further bytes.
const stallTime = 30 * time.Second

// AllowBlob asks the leader whether a node may read the image of a request.
func (s *Service) AllowBlob(r *http.Request, node string) error {
	id, err := digest.Parse(r.PathValue("image"))
	if err == nil {
		_, err = s.ask(r.Context(), nodeapi.ImageQuery{Op: nodeapi.ImageAccess, Node: node, Ref: id.String()})
	}
	return err
}

// ServeBlob sends a blob of an image to another node.
func (s *Service) ServeBlob(w http.ResponseWriter, r *http.Request, node string) {
	id, blob := digest.Digest(r.PathValue("image")), digest.Digest(r.PathValue("blob"))
	offset, err := strconv.ParseUint(r.PathValue("offset"), 10, 60)
	if err = errors.Join(err, blob.Validate()); err != nil {
		refuse(w, http.StatusBadRequest, err)
		return
	}
	out := &flusher{w: w, control: http.NewResponseController(w)}
	err = s.exchange.CopyBlob(r.Context(), out, id, blob, int64(offset))
	s.Log.Debug("blob sent", "node", node, "blob", blob, "bytes", out.written, "err", err)
	switch {
	case err == nil:
	case out.written > 0:
		panic(http.ErrAbortHandler) // the other node sees a lost connection
	case errdefs.IsNotFound(err):
		refuse(w, http.StatusNotFound, err)
	default:
		refuse(w, http.StatusInternalServerError, err)
	}
}

func refuse(w http.ResponseWriter, code int, err error) {
	w.WriteHeader(code)
	_, _ = io.WriteString(w, err.Error())
}

// flusher sends each write at once, within stallTime.
type flusher struct {
	w       io.Writer
	control *http.ResponseController
	written int64
}

func (f *flusher) Write(p []byte) (int, error) {
	_ = f.control.SetWriteDeadline(time.Now().Add(stallTime))
	n, err := f.w.Write(p)
	f.written += int64(n)
	return n, errors.Join(err, f.control.Flush())
}

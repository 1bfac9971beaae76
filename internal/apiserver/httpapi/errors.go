package httpapi

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/common"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
)

// status returns the HTTP status of an error. No other function decides it.
func status(err error) int {
	switch {
	case errors.Is(err, errs.ErrNotLeader):
		return http.StatusServiceUnavailable
	case errdefs.IsNotFound(err):
		return http.StatusNotFound
	case errdefs.IsInvalidArgument(err), errdefs.IsFailedPrecondition(err), errdefs.IsOutOfRange(err):
		return http.StatusBadRequest
	case errdefs.IsConflict(err), errdefs.IsAlreadyExists(err):
		return http.StatusConflict
	case errdefs.IsUnauthorized(err):
		return http.StatusUnauthorized
	case errdefs.IsPermissionDenied(err):
		return http.StatusForbidden
	case errdefs.IsNotModified(err):
		return http.StatusNotModified
	case errdefs.IsNotImplemented(err):
		return http.StatusNotImplemented
	case errdefs.IsUnavailable(err):
		return http.StatusServiceUnavailable
	default:
		return http.StatusInternalServerError
	}
}

// writeError answers with an error. The status 304 has no body.
func writeError(w http.ResponseWriter, r *http.Request, err error) {
	code := status(err)
	if code == http.StatusNotModified {
		w.WriteHeader(code)
		return
	}
	encodeJSON(w, code, common.ErrorResponse{Message: elideMiddle(err.Error())})
}

// maxMessage is the maximum length of an error, which may contain data of the request.
const maxMessage = 4 << 10

// elideMiddle shortens a long text and says how much is missing.
func elideMiddle(s string) string {
	if len(s) <= maxMessage {
		return s
	}
	const tailBytes = 200                            // the cause is often at the end
	head := sanitize.Cut(s, maxMessage-tailBytes-64) // 64 bytes are left for the note in the middle
	tail := strings.ToValidUTF8(s[len(s)-tailBytes:], "")
	return fmt.Sprintf("%s … (%d bytes left out) … %s", head, len(s)-len(head)-len(tail), tail)
}

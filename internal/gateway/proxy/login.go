package proxy

import (
	"net/http"

	"github.com/skep-dev/skep/internal/route"
)

func newLogin(*route.Login) step {
	return func(x *exchange) { x.fail(http.StatusServiceUnavailable) }
}

// serveLogin answers the requests for the gateway's own paths, and reports whether the request was one.
func (x *exchange) serveLogin() bool { return false }

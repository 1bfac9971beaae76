package proxy

import (
	"net/http"

	"github.com/skep-dev/skep/internal/route"
)

func newLogin(*route.Login) step {
	return func(x *exchange) { x.fail(http.StatusServiceUnavailable) }
}

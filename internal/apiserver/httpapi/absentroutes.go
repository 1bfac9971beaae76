package httpapi

import (
	"net/http"

	"github.com/skep-dev/skep/internal/errs"
)

// absentRoutes returns the routes of Docker's API that skep does not implement. They answer 501.
func absentRoutes() []route {
	const checkpoint = "checkpointing a container (docker checkpoint)"
	return []route{
		{"GET /containers/{id}/checkpoints", reads, quick, 0, absent(checkpoint)},
		{"POST /containers/{id}/checkpoints", writes, quick, 0, absent(checkpoint)},
		{"DELETE /containers/{id}/checkpoints/{checkpoint}", writes, quick, 0, absent(checkpoint)},
	}
}

// absent answers 501 with the name of the missing feature, in the singular.
func absent(what string) handler {
	return func(http.ResponseWriter, *http.Request) error {
		return errs.NotImplementedf("%s is not built yet", what)
	}
}

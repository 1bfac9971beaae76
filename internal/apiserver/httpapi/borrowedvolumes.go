package httpapi

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/internal/skepapi"
)

// BorrowedVolumes is the part of the volume store that `skep migrate` uses.
type BorrowedVolumes interface {
	Borrow(ctx context.Context, v skepapi.BorrowedVolume) error
	Return(ctx context.Context) error
	TakeOver(ctx context.Context, fallback string) error
}

// borrowedHandlers serves the volumes whose data is still Docker's.
type borrowedHandlers struct{ volumes BorrowedVolumes }

func (h *borrowedHandlers) routes() []route {
	return []route{
		{"POST /skep/borrowed-volumes", writes, slow, spec, h.borrow},
		{"DELETE /skep/borrowed-volumes", writes, slow, 0, h.returnBorrowed},
		{"POST /skep/borrowed-volumes/take-over", writes, slow, 0, h.takeOver},
	}
}

func (h *borrowedHandlers) borrow(w http.ResponseWriter, r *http.Request) error {
	var v skepapi.BorrowedVolume
	if err := readJSON(r, &v); err != nil {
		return err
	}
	return noContent(w, h.volumes.Borrow(r.Context(), v))
}

func (h *borrowedHandlers) returnBorrowed(w http.ResponseWriter, r *http.Request) error {
	return noContent(w, h.volumes.Return(r.Context()))
}

func (h *borrowedHandlers) takeOver(w http.ResponseWriter, r *http.Request) error {
	return noContent(w, h.volumes.TakeOver(r.Context(), r.URL.Query().Get("fallback")))
}

package httpapi

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/internal/cluster"
)

// BorrowedVolumes is the part of the volume store that `skep migrate` uses.
type BorrowedVolumes interface {
	Borrow(ctx context.Context, v cluster.BorrowedVolume) error
	Return(ctx context.Context) error
	TakeOver(ctx context.Context, fallback string) error
}

func (h *volumeHandlers) borrow(w http.ResponseWriter, r *http.Request) error {
	var v cluster.BorrowedVolume
	if err := readJSON(r, &v); err != nil {
		return err
	}
	return noContent(w, h.volumes.Borrow(r.Context(), v))
}

func (h *volumeHandlers) returnBorrowed(w http.ResponseWriter, r *http.Request) error {
	return noContent(w, h.volumes.Return(r.Context()))
}

func (h *volumeHandlers) takeOver(w http.ResponseWriter, r *http.Request) error {
	return noContent(w, h.volumes.TakeOver(r.Context(), r.URL.Query().Get("fallback")))
}

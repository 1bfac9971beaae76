package rawapi

import (
	"net/http"
	"net/http/httptest"
	"path"
	"strconv"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"
)

// TestErrorsKeepTheirKind: the dashboard chooses the status of its own answer by the kind.
func TestErrorsKeepTheirKind(t *testing.T) {
	daemon := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(path.Base(r.URL.Path))
		http.Error(w, `{"message": "the reason"}`, status)
	}))
	defer daemon.Close()
	api, err := client.New(client.WithHost("tcp://" + daemon.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()
	for status, isKind := range map[string]func(error) bool{
		"400": errdefs.IsInvalidArgument, "403": errdefs.IsPermissionDenied, "404": errdefs.IsNotFound,
		"409": errdefs.IsConflict, "501": errdefs.IsNotImplemented, "503": errdefs.IsUnavailable,
	} {
		_, err := Do(t.Context(), api, "GET", "/"+status, nil, nil)
		if !isKind(err) || err.Error() != "Error response from daemon: the reason" {
			t.Errorf("status %s gives %#v, want an error of its kind with the daemon's message", status, err)
		}
	}
}

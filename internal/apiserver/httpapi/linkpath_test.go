package httpapi

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// TestNamesOfContainersWithSlashes: a path may have a slash before the name of a container, and one between
// the parts of a link.
func TestNamesOfContainersWithSlashes(t *testing.T) {
	mux := http.NewServeMux()
	var got string
	for _, pattern := range []string{"DELETE /containers/{id}", "POST /containers/{id}/rename", "GET /containers/{id}/attach/ws", "DELETE /containers/{id}/checkpoints/{checkpoint}"} {
		mux.HandleFunc(pattern, func(_ http.ResponseWriter, r *http.Request) { got = r.PathValue("id") })
	}
	for _, c := range []struct{ method, path, id string }{
		{"DELETE", "/containers/web", "web"},
		{"DELETE", "/containers//web", "web"},
		{"DELETE", "/containers/web/db", "web/db"},
		{"DELETE", "/containers//web/db", "web/db"},
		{"DELETE", "/containers/web/checkpoints/one", "web"},
		{"POST", "/containers/web/rename", "web"},
		{"POST", "/containers//web/rename", "web"},
		{"POST", "/containers//web/db/rename", "web/db"},
		{"GET", "/containers/web/attach/ws", "web"},
		{"GET", "/containers/web/db/attach/ws", ""},
	} {
		got = ""
		r := httptest.NewRequest(c.method, c.path, nil)
		joinLink(r)
		if mux.ServeHTTP(httptest.NewRecorder(), r); got != c.id {
			t.Errorf("%s %s: container %q, want %q", c.method, c.path, got, c.id)
		}
	}
}

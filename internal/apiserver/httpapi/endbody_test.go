package httpapi

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestConnectionServesRequestsAfterABuild: the end of a build must not cancel later requests on its
// connection.
func TestConnectionServesRequestsAfterABuild(t *testing.T) {
	t.Parallel()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/build" {
			fmt.Fprint(w, r.Context().Err())
			return
		}
		if err := http.NewResponseController(w).EnableFullDuplex(); err != nil {
			t.Error(err)
		}
		io.Copy(io.Discard, r.Body)
		r.Body.Close() // as BuildKit does
		fmt.Fprint(w, "built")
		endBody(w, r)
	}))
	defer srv.Close()
	for _, c := range []struct{ path, want string }{{"/build", "built"}, {"/next", "<nil>"}, {"/build", "built"}, {"/next", "<nil>"}} {
		resp, err := srv.Client().Post(srv.URL+c.path, "application/x-tar", strings.NewReader("context"))
		if err != nil {
			t.Fatal(err)
		}
		said, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || string(said) != c.want {
			t.Errorf("%s: %q, %v", c.path, said, err)
		}
	}
}

package stack

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/node/image"
)

func TestOutagesAreRecognizedInTheErrorsOfRegistryClients(t *testing.T) {
	status := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "3600")
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(code)
			fmt.Fprint(w, `{"errors":[{"code":"UNKNOWN","message":"ask our support"}]}`)
		}
	}
	afterHead := func(code int) http.HandlerFunc { // Docker Hub limits only GET
		return func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodHead {
				status(code)(w, r)
				return
			}
			w.Header().Set("Content-Type", "application/vnd.oci.image.manifest.v1+json")
			w.Header().Set("Content-Length", "100")
			w.Header().Set("Docker-Content-Digest", "sha256:"+strings.Repeat("0", 64))
		}
	}
	for name, c := range map[string]struct {
		handler http.HandlerFunc // nil if the server is down
		outage  bool
	}{
		"down": {nil, true}, "hangs up": {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, true},
		"503": {status(503), true}, "503 to GET": {afterHead(503), true},
		"429": {status(429), true}, "429 to GET": {afterHead(429), true},
		"401": {status(401), false}, "404": {status(404), false},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(c.handler)
			defer server.Close()
			if c.handler == nil {
				server.Close()
			}
			store, ref := image.New(image.Config{Certs: t.TempDir()}), server.Listener.Addr().String()+"/web:42"
			if !c.outage {
				ref = server.Listener.Addr().String() + "/web:429" // the number of a build is no status
			}
			check := func(format string, err error) {
				if text := fmt.Sprintf(format, ref, err); err == nil || revision.IsRegistryOutage(text) != c.outage {
					t.Errorf("want outage %t: %s", c.outage, text)
				}
			}
			_, err := store.Digest(t.Context(), ref, nil)
			check("No such image: %s (%v)", err)       // as the agent wraps it
			check("cannot pull the image %s: %v", err) // as resolveSealed does
			if !strings.HasSuffix(name, "GET") {
				_, _, err = docker.NewResolver(docker.ResolverOptions{Hosts: store.Hosts}).Resolve(t.Context(), ref)
				check("failed to resolve source metadata for %s: %v", err) // as BuildKit does
			}
		})
	}
}

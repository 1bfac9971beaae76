package stack

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestASealedRollbackAdvisesABuildOnlyForAMissingImage(t *testing.T) {
	web := &compose.Service{Built: true}
	web.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "web"}
	d := creationOf(web)
	for _, answers := range []bool{true, false} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case strings.HasSuffix(r.URL.Path, "/seals"):
				_ = json.NewEncoder(w).Encode([]skepapi.SealStatus{{Stack: "app"}})
			case answers: // no node has the image, and no registry can be reached
				w.WriteHeader(http.StatusServiceUnavailable)
			default:
				panic(http.ErrAbortHandler)
			}
		}))
		t.Cleanup(server.Close)
		api, err := client.New(client.WithHost("tcp://" + server.Listener.Addr().String()))
		if err != nil {
			t.Fatal(err)
		}
		if err := checkSealedBuilds(t.Context(), api, d.Steps, d.Want); err == nil || strings.Contains(err.Error(), "builds it again") != answers {
			t.Errorf("the daemon answers: %t, the error: %v", answers, err)
		}
	}
}

package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// The daemon removes snapshots for a prune of the build cache that has no filter.
func TestOnlySystemPruneAsksToRemoveStillCopies(t *testing.T) {
	filters := make(chan string, 1)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/build/prune") {
			filters <- r.URL.Query().Get("filters")
		}
		w.Header().Set("Api-Version", "1.56")
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, "{}")
	}))
	defer srv.Close()
	for line, want := range map[string]string{
		"system prune -f":                    "",
		"builder prune -af":                  `{"until":{"1ns":true}}`,
		"builder prune -f --filter until=1h": `{"until":{"1h":true}}`,
	} {
		if got := typed(t, "skep", map[string]string{"DOCKER_HOST": "tcp://" + srv.Listener.Addr().String()}, strings.Fields(line)...); got.code != 0 {
			t.Fatalf("%s: %+v", line, got)
		}
		if got := <-filters; got != want {
			t.Errorf("%s has the filters %s, want %s", line, got, want)
		}
	}
}

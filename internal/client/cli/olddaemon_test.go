package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func TestADaemonThatIsTooOldGetsOnlyTheCommandsOfAnUpgrade(t *testing.T) {
	for _, c := range []struct {
		server, name, line string
		refused            bool
	}{
		{"skep/1.3.0 (linux)", NameSkep, "secret rm old", true},
		{"skep/1.3.0 (linux)", NameSkep, "backup ls", true},
		{"skep/1.3.0 (linux)", NameSkep, "events", true},
		{"skep/cd4ab64 (linux)", NameSkep, "secret rm old", true},
		{"skep/1.3.0 (linux)", NameSkep, "node ls", false},
		{"skep/1.3.0 (linux)", NameSkep, "secret rm --help", false},
		{"skep/1.3.0 (linux)", NameDocker, "secret rm old", false},
		{"skep/1.4.0 (linux)", NameSkep, "secret rm old", false},
		{"Docker/1.3.0 (linux)", NameSkep, "secret rm old", false},
	} {
		var requests atomic.Int32 // other than pings
		daemon := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Server", c.server)
			w.Header().Set("Api-Version", "1.56")
			if !strings.HasSuffix(r.URL.Path, "/_ping") {
				requests.Add(1)
				io.WriteString(w, "null")
			}
		}))
		env := map[string]string{"DOCKER_HOST": "tcp://" + daemon.Listener.Addr().String()}
		got := typed(t, c.name, env, strings.Fields(c.line)...)
		daemon.Close()

		refused := got.code == 1 && strings.Contains(got.err, "skep swarm upgrade") && requests.Load() == 0
		if refused != c.refused || !refused && got.code != 0 {
			t.Errorf("%+v: %d requests, %+v", c, requests.Load(), got)
		}
	}
}

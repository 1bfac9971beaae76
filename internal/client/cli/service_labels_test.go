package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"
)

// TestLabelFlags checks that options without an API field are sent as labels, together with the user's
// labels.
func TestLabelFlags(t *testing.T) {
	var sent swarm.ServiceSpec
	at := ""
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.52")
		w.Header().Set("Content-Type", "application/json")
		if r.Method == http.MethodPost {
			sent = swarm.ServiceSpec{}
			if err := json.NewDecoder(r.Body).Decode(&sent); err != nil {
				t.Error(err)
			}
			io.WriteString(w, `{"ID":"s1"}`)
			return
		}
		io.WriteString(w, `{"ID":"s1","Spec":{"Name":"web","Labels":{"tier":"front","skep.unready.grace":"1m"`+at+`},"TaskTemplate":{"ContainerSpec":{"Image":"a"}},
			"EndpointSpec":{"Ports":[{"Protocol":"udp","TargetPort":53,"PublishedPort":53},{"Protocol":"tcp","TargetPort":9000,"PublishedPort":9000}]}}}`)
	}))
	t.Cleanup(srv.Close)
	host := map[string]string{"DOCKER_HOST": "tcp://" + srv.Listener.Addr().String()}
	for line, want := range map[string]map[string]string{
		"create -d --no-resolve-image --label tier=back --unready-grace 30s a":                                 {"tier": "back", "skep.unready.grace": "30s"},
		"update -d --unready-grace 30s web":                                                                    {"tier": "front", "skep.unready.grace": "30s"},
		"update -d --unready-grace= web":                                                                       {"tier": "front"},
		"create -d --no-resolve-image -p 127.0.0.1:8080:80 -p [fd00::7]:53:53/udp -p 81:81 -p 0.0.0.0:82:82 a": {"skep.publish.address": "127.0.0.1:8080/tcp,[fd00::7]:53/udp"},
		"create -d --no-resolve-image -p ip=192.0.2.7,published=80,target=80,mode=host a":                      {"skep.publish.address": "192.0.2.7:80/tcp"},
		"update -d --publish-add 10.0.0.1:82:82 --publish-rm 9000 web":                                         {"tier": "front", "skep.unready.grace": "1m", "skep.publish.address": "192.0.2.7,[fd00::7]:53/udp,10.0.0.1:82/tcp"},
	} {
		if at = ""; strings.Contains(line, "--publish-add") {
			at = `,"skep.publish.address":"192.0.2.7,127.0.0.1:9000,[fd00::7]:53/udp"`
		}
		got := typed(t, "skep", host, append([]string{"service"}, strings.Fields(line)...)...)
		if d := cmp.Diff(want, sent.Labels); got.code != 0 || d != "" {
			t.Errorf("%s: %+v, sent - want +\n%s", line, got, d)
		}
	}
}

package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestUpdateMaxConcurrent(t *testing.T) {
	var sent swarm.ServiceSpec
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.52")
		w.Header().Set("Content-Type", "application/json")
		name, spec := "job", `{"ReplicatedJob":{"MaxConcurrent":1,"TotalCompletions":5}}`
		if strings.Contains(r.URL.Path, "/services/web") {
			name, spec = "web", `{"Replicated":{"Replicas":1}}`
		}
		switch {
		case strings.HasSuffix(r.URL.Path, "/update"):
			if err := json.NewDecoder(r.Body).Decode(&sent); err != nil {
				t.Error(err)
			}
			io.WriteString(w, `{}`)
		case strings.Contains(r.URL.Path, "/services/"):
			io.WriteString(w, `{"ID":"`+name+`","Spec":{"Name":"`+name+`","TaskTemplate":{"ContainerSpec":{"Image":"a"}},"Mode":`+spec+`}}`)
		}
	}))
	t.Cleanup(srv.Close)
	host := map[string]string{"DOCKER_HOST": "tcp://" + srv.Listener.Addr().String()}
	got := typed(t, "skep", host, "service", "update", "-d", "--max-concurrent", "3", "job")
	if j := sent.Mode.ReplicatedJob; got.code != 0 || j == nil || *j.MaxConcurrent != 3 || *j.TotalCompletions != 5 {
		t.Errorf("%+v, sent %+v", got, sent.Mode)
	}
	got = typed(t, "skep", host, "service", "update", "-d", "--max-concurrent", "3", "web")
	if got.code != 1 || !strings.Contains(got.err, "max-concurrent can only be used with replicated-job mode") {
		t.Errorf("--max-concurrent on a service that is not a job: %+v, want a refusal", got)
	}
}

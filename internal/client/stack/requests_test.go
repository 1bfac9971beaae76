package stack

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/skepapi"
)

// roundTrip is what a request and a new connection each take on the fake clock, as they do through ssh.
const roundTrip = time.Millisecond

// countingDaemon counts requests. It has fixed answers, and answers others with null.
type countingDaemon struct {
	answers map[string]any // by path; a func(*http.Request) any makes its answer

	mu       sync.Mutex
	requests map[string]int // by path
}

func (d *countingDaemon) start(t *testing.T) client.APIClient {
	d.requests = map[string]int{}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(roundTrip)
		d.mu.Lock()
		defer d.mu.Unlock()
		path := strings.TrimPrefix(r.URL.Path, "/v"+rawapi.MaxVersion)
		d.requests[path]++

		answer := d.answers[path]
		if answerTo, ok := answer.(func(*http.Request) any); ok {
			answer = answerTo(r)
		}
		json.NewEncoder(w).Encode(answer)
	})}
	listener := bufconn.Listen(1 << 20)
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	dial := func(context.Context, string, string) (net.Conn, error) {
		time.Sleep(roundTrip)
		return listener.Dial()
	}
	api, err := client.New(client.WithDialContext(dial), client.WithAPIVersion(rawapi.MaxVersion))
	if err != nil {
		t.Fatal(err)
	}
	return api
}

// managerOf returns a daemon that shows the stack app of a swarm, and plans its deploys. It carries out none.
func managerOf(t *testing.T, s *plantest.Swarm) *countingDaemon {
	var configs []swarm.Config
	for _, c := range s.Contents {
		spec, err := c.Spec()
		if err != nil {
			t.Fatal(err)
		}
		configs = append(configs, swarm.Config{ID: c.ID, Spec: spec})
	}

	revisions := func(r *http.Request) any {
		if r.Method == http.MethodGet {
			return skepapi.History{Revisions: s.History, LiveConfig: s.LiveID}
		}

		var submission skepapi.Submission
		if err := json.NewDecoder(r.Body).Decode(&submission); err != nil || !submission.DryRun {
			return skepapi.Plan{Revision: s.History.Live()}
		}
		content, err := revision.Parse(swarm.Config{Spec: *submission.Content})
		if err != nil {
			t.Error(err)
			return nil
		}
		answer := deploymentOf(s.PlanContent(content, submission.Prune)).Plan
		answer.Settled = !answer.Changes()
		return answer
	}

	return &countingDaemon{answers: map[string]any{
		"/info":     system.Info{Swarm: swarm.Info{ControlAvailable: true, Cluster: &swarm.ClusterInfo{}}},
		"/swarm":    swarm.Swarm{JoinTokens: swarm.JoinTokens{Worker: "token"}},
		"/services": s.Services, "/networks": s.Networks, "/configs": configs, "/skep/volumes": s.Volumes,
		pathOf("app", "revisions"): revisions,
	}}
}

func TestAnUnchangedDeploySendsFewRequests(t *testing.T) { synctest.Test(t, testUnchangedDeploy) }

func testUnchangedDeploy(t *testing.T) {
	text := "secrets: {key: {external: true}}\nservices:\n"
	for i := range 20 {
		text += fmt.Sprintf("  web%d: {image: busybox, secrets: [key]}\n", i)
	}

	s := plantest.New()
	s.Secrets = []revision.Payload{{ID: "id", Name: "key"}}
	manager := func() *countingDaemon {
		d := managerOf(t, s)
		d.answers["/secrets/key"] = swarm.Secret{ID: "id"}
		return d
	}
	first, err := Client{API: manager().start(t), Read: reader.Read}.Deploy(t.Context(), "app", text, "", false)
	if err != nil {
		t.Fatal(err)
	}
	s.Apply(t, s.Plan(first.Want, false))

	d := manager()
	docker := &fakeDocker{APIClient: d.start(t), in: io.NopCloser(strings.NewReader(text))}
	cmd := deployCommand(docker, reader.Read, nil)
	cmd.SetArgs([]string{"-c", "-", "app"})
	began := time.Now()
	if err := cmd.ExecuteContext(t.Context()); err != nil || !strings.Contains(docker.out.String(), "nothing had to change") {
		t.Fatalf("error %v, output:\n%s", err, &docker.out)
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	want := map[string]int{
		"/skep/stacks/app/values": 1, "/info": 1, "/skep/seals": 1, "/nodes": 1, "/swarm": 1, "/networks": 1, "/secrets": 1,
		"/configs": 1, "/secrets/key": 1, "/distribution/busybox:latest/json": 1, "/services": 1, "/skep/volumes": 1,
		pathOf("app", "revisions"): 4, // the history, the plan, the submission and its outcome
	}
	if !maps.Equal(d.requests, want) {
		t.Errorf("requests:\n%v\nwant:\n%v", d.requests, want)
	}
	if n := time.Since(began) / roundTrip; n > 11 {
		t.Errorf("%d round trips in sequence, want at most 11", n)
	}
}

func TestOnlyTheFirstPlanReusesAFreshState(t *testing.T) { synctest.Test(t, testStateReuse) }

func testStateReuse(t *testing.T) {
	api := new(countingDaemon).start(t)
	reuses := func(f *swarmFacts) bool {
		state, err := f.currentState(t.Context(), api)
		if err != nil {
			t.Fatal(err)
		}
		return state == f.state
	}
	if f := (&swarmFacts{state: &revision.State{}, freshUntil: time.Now().Add(time.Hour)}); !reuses(f) || reuses(f) {
		t.Error("the state must be reused once")
	}
	if reuses(&swarmFacts{state: &revision.State{}, freshUntil: time.Now()}) {
		t.Error("an old state was reused")
	}
}

// hangingInfo is a client whose call of Info ends only with its context.
type hangingInfo struct {
	client.APIClient
	ended chan struct{}
}

func (c hangingInfo) Info(ctx context.Context, _ client.InfoOptions) (client.SystemInfoResult, error) {
	<-ctx.Done()
	close(c.ended)
	return client.SystemInfoResult{}, ctx.Err()
}

func TestAnErrorInTheFilesEndsTheRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := hangingInfo{new(countingDaemon).start(t), make(chan struct{})}
		c := Client{API: api, Read: reader.Read}
		if _, err := c.Deploy(t.Context(), "app", "services: [", "", false); err == nil {
			t.Error("the file is accepted")
		}
		time.Sleep(time.Second)
		select {
		case <-api.ended:
		default:
			t.Error("a request is still open")
		}
	})
}

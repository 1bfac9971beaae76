package stack

import (
	"context"
	"encoding/json"
	"fmt"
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

	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/cluster"
)

// roundTrip is what a request and a new connection each take on the fake clock, as they do through ssh.
const roundTrip = time.Millisecond

// countingDaemon counts requests. It has fixed answers, and answers others with null.
type countingDaemon struct {
	answers map[string]any // by path

	mu       sync.Mutex
	requests map[string]int // by path
}

func (d *countingDaemon) start(t *testing.T) client.APIClient {
	d.requests = map[string]int{}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(roundTrip)
		d.mu.Lock()
		defer d.mu.Unlock()
		path := strings.TrimPrefix(r.URL.Path, "/v"+client.MaxAPIVersion)
		d.requests[path]++
		json.NewEncoder(w).Encode(d.answers[path])
	})}
	listener := bufconn.Listen(1 << 20)
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	dial := func(context.Context, string, string) (net.Conn, error) {
		time.Sleep(roundTrip)
		return listener.Dial()
	}
	api, err := client.New(client.WithDialContext(dial), client.WithAPIVersion(client.MaxAPIVersion))
	if err != nil {
		t.Fatal(err)
	}
	return api
}

func TestAnUnchangedDeploySendsFewRequests(t *testing.T) { synctest.Test(t, testUnchangedDeploy) }

func testUnchangedDeploy(t *testing.T) {
	text := "secrets: {key: {external: true}}\nservices:\n"
	for i := range 20 {
		text += fmt.Sprintf("  web%d: {image: busybox, secrets: [key]}\n", i)
	}
	submit := pathOf("app", "deploy")
	served := cluster.Deploy{ConfigID: "first", Outcome: cluster.OutcomeServed, Progress: cluster.DeployProgress{Planned: true, Written: true}}
	d := &countingDaemon{answers: map[string]any{
		"/info":        system.Info{Swarm: swarm.Info{ControlAvailable: true, Cluster: &swarm.ClusterInfo{}}},
		"/swarm":       swarm.Swarm{JoinTokens: swarm.JoinTokens{Worker: "token"}},
		"/secrets/key": swarm.Secret{ID: "id"},
		"/skep/stacks": []cluster.StackStatus{{Name: "app", History: []cluster.Deploy{served}}},
		submit:         served,
	}}
	c := Client{API: d.start(t), Read: reader.Read}

	first, err := c.Deploy(t.Context(), "app", text, "", false)
	if err != nil {
		t.Fatal(err)
	}
	deployed := newSwarmed()
	deployed.Secrets = []deploy.Payload{{ID: "id", Name: "key"}}
	deployed.do(t, first.Plan)
	revision, err := deploy.RevisionSpec(&deployed.Revisions[0])
	if err != nil {
		t.Fatal(err)
	}
	deployed.Networks[0].Scope, deployed.Networks[0].Labels = "swarm", first.Stack.Networks[0].Labels
	d = &countingDaemon{answers: maps.Clone(d.answers)}
	d.answers["/services"], d.answers["/networks"] = deployed.Services, deployed.Networks
	for i := range deployed.Services {
		deployed.Services[i].ServiceStatus = &swarm.ServiceStatus{RunningTasks: 1, DesiredTasks: 1}
	}
	d.answers["/configs"] = []swarm.Config{{ID: served.ConfigID, Spec: revision}}

	out := &output{client: Client{API: d.start(t)}, in: text}
	cmd := deployCommand(out, reader.Read, nil)
	cmd.SetArgs([]string{"-c", "-", "app"})
	began := time.Now()
	if err := cmd.ExecuteContext(t.Context()); err != nil || !strings.Contains(out.text.String(), "nothing had to change") {
		t.Fatalf("error %v, output:\n%s", err, &out.text)
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	want := map[string]int{
		"/skep/stacks/app/values": 1, "/info": 1, "/skep/seals": 1, "/nodes": 1, "/swarm": 1, "/networks": 1, "/secrets": 1,
		"/configs": 1, "/secrets/key": 1, "/distribution/busybox:latest/json": 1, submit: 1, "/skep/stacks": 1,
		"/services": 2, // those of the stack, and one-off commands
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
	if f := (&swarmFacts{state: &deploy.State{}, freshUntil: time.Now().Add(time.Hour)}); !reuses(f) || reuses(f) {
		t.Error("the state must be reused once")
	}
	if reuses(&swarmFacts{state: &deploy.State{}, freshUntil: time.Now()}) {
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

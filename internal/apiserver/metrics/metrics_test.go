package metrics

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/counters"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

type fakes struct{ api *control.API }

func (fakes) List(context.Context, engine.ListOptions) ([]container.Summary, error) {
	return []container.Summary{{State: container.StateRunning}, {State: container.StateExited}, {State: container.StateExited}}, nil
}
func (fakes) Counts() (uint64, int) { return 7, 1 }
func (f fakes) Info(context.Context) swarm.Info {
	if f.api == nil {
		return swarm.Info{}
	}
	return swarm.Info{NodeID: "n1", ControlAvailable: true, Cluster: &swarm.ClusterInfo{ID: "c1"}}
}
func (f fakes) Certificate() (t time.Time) {
	if f.api != nil {
		t = time.Unix(1e9, 0)
	}
	return t
}
func (f fakes) Control() (*control.API, error) {
	if f.api == nil {
		return nil, errors.New("no manager")
	}
	return f.api, nil
}

type raft struct {
	control.Raft
	noLeader bool
}

func (r raft) IsLeader() bool { return !r.noLeader }

func (raft) VerifyLeader(context.Context) error { return nil }
func (r raft) Members() []raftlog.Member {
	return []raftlog.Member{{ID: "n1", Reachable: true, Leader: !r.noLeader}, {ID: "n2"}}
}

// manager returns the server of a manager that has a value for every metric.
func manager(t *testing.T) *Server {
	st := store.New()
	replicas := uint64(3)
	web := &cluster.Service{ID: "s1", Spec: &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "we\"b"}, Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}}}}
	entry := []store.Change{store.PutCluster(&cluster.Cluster{ID: "c1", Spec: &swarm.Spec{}}), store.Services.Create(web),
		store.Nodes.Create(&cluster.Node{ID: "n1", Spec: &swarm.NodeSpec{}, Status: cluster.NodeStatus{State: swarm.NodeStateReady}})}
	if err := st.Apply(1, store.Entry{Changes: entry}); err != nil {
		t.Fatal(err)
	}
	task := &cluster.Task{ID: "t1", ServiceID: "s1", NodeID: "n1", Slot: 1, SpecVersion: 1, Desired: cluster.StateRunning,
		Status: cluster.Status{State: cluster.StateRunning}}
	if err := st.Apply(2, store.Entry{Changes: []store.Change{store.CreateTask(task)}}); err != nil {
		t.Fatal(err)
	}
	board, measured := health.New(slog.New(slog.DiscardHandler)), &counters.Set{}
	board.Set(health.DiskFull, "/var/lib/skep", "1 MB left")
	for w := counters.Containers; w <= counters.Scheduling; w++ {
		measured.Observe(w, "start", time.Now())
	}
	f := fakes{control.New(st, raft{}, nil, slog.New(slog.DiscardHandler))}
	problems := func(context.Context) ([]skepapi.ProblemStatus, error) {
		down := skepapi.ProblemStatus{Condition: "port-taken", Severity: skepapi.SeverityError, Problem: cluster.Problem{Name: "w1"}}
		return []skepapi.ProblemStatus{down, down}, nil
	}
	return &Server{Measured: measured, Problems: problems, Health: board, Containers: f, Events: f, Member: f, Log: slog.New(slog.DiscardHandler)}
}

// scrape requests the metrics as Prometheus does.
func scrape(t *testing.T, s *Server) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(ctx, l) }()
	resp, err := http.Get("http://" + l.Addr().String() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != 200 || !strings.HasPrefix(resp.Header.Get("Content-Type"), "text/plain; version=0.0.4") {
		t.Fatalf("%v %v %v\n%s", err, resp.Status, resp.Header, b)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	return string(b)
}

var (
	comment = regexp.MustCompile(`^# (HELP|TYPE) ([a-z_]+) (.+)$`)
	sample  = regexp.MustCompile(`^([a-z_]+)(\{([a-z_]+="([^"\\]|\\["\\n])*",?)*\})? ([0-9.e+-]+|\+Inf)$`)
)

// describedMetrics returns the kind and help of each metric in an answer. It checks that Prometheus can parse
// every line.
func describedMetrics(t *testing.T, text string) map[string]string {
	t.Helper()
	rows, help, now := map[string]string{}, "", ""
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		if m := comment.FindStringSubmatch(line); m != nil {
			if _, twice := rows[m[2]]; twice {
				t.Errorf("metric %s is listed twice", m[2])
			}
			if m[1] == "HELP" {
				help = m[3]
			} else {
				now = m[2]
				rows[now] = m[3] + " " + help
			}
			continue
		}
		if m := sample.FindStringSubmatch(line); m == nil || !strings.HasPrefix(m[1], now) {
			t.Errorf("after %s: not a Prometheus sample of that metric: %s", now, line)
		}
	}
	return rows
}

// TestMetricsAreServed compares the list of metrics with what a manager serves.
func TestMetricsAreServed(t *testing.T) {
	listed := map[string]string{}
	for _, m := range Metrics() {
		listed[m.Name] = m.Kind + " " + m.Help
	}
	if diff := cmp.Diff(listed, describedMetrics(t, scrape(t, manager(t)))); diff != "" {
		t.Errorf("listed (-) and served (+):\n%s", diff)
	}
}

func TestValues(t *testing.T) {
	text := scrape(t, manager(t))
	for _, line := range []string{
		`engine_daemon_container_states_containers{state="stopped"} 2`,
		`engine_daemon_container_actions_seconds_bucket{action="start",le="0.005"} 1`,
		`engine_daemon_container_actions_seconds_count{action="start"} 1`,
		`swarm_raft_transaction_latency_seconds_bucket{le="+Inf"} 1`,
		`swarm_node_info{swarm_id="c1",node_id="n1"} 1`,
		`swarm_manager_tasks_total{state="running"} 1`,
		`skep_managers{reachable="false"} 1`,
		`skep_service_tasks_wanted{service="we\"b"} 3`,
		`skep_service_tasks_running{service="we\"b"} 1`,
		`skep_condition{condition="disk-full",level="ERROR",about="/var/lib/skep"} 1`,
		`skep_node_certificate_expiry_timestamp_seconds 1e+09`,
	} {
		if !strings.Contains(text, "\n"+line+"\n") {
			t.Errorf("there is no %s in\n%s", line, text)
		}
	}
	s := manager(t)
	s.Member, s.Measured = fakes{}, nil
	alone := describedMetrics(t, scrape(t, s))
	if _, is := alone["swarm_manager_leader"]; is || alone["swarm_node_manager"] == "" {
		t.Errorf("metrics of a host outside a swarm = %v, want swarm_node_manager and no swarm_manager_leader", slices.Sorted(maps.Keys(alone)))
	}
}

func TestOnlyConfirmedTasksCountAsRunning(t *testing.T) {
	s := manager(t)
	api, _ := s.Member.Control()
	api.Store.ObserveNode("n1", cluster.NodeStatus{State: swarm.NodeStateUnknown})
	if text := scrape(t, s); !strings.Contains(text, `skep_service_tasks_running{service="we\"b"} 0`) {
		t.Errorf("a task counts although its node has not reported to the leader:\n%s", text)
	}

	api.Store.ForgetObserved()
	s.Member = fakes{control.New(api.Store, raft{noLeader: true}, nil, s.Log)}
	text := scrape(t, s)
	for line, want := range map[string]bool{
		`skep_service_tasks_running`:             false,
		`swarm_manager_tasks_total`:              false,
		`skep_service_tasks_wanted`:              true,
		`swarm_manager_nodes{state="unknown"} 1`: true,
	} {
		if strings.Contains(text, line) != want {
			t.Errorf("without a leader, %s is served: %v, want %v", line, !want, want)
		}
	}
}

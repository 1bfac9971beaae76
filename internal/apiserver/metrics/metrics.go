// Package metrics serves a daemon's metrics in Prometheus' text format, on a separate address
// (--metrics-addr). It reads them from other packages at each scrape, and keeps no state. daemon provides the
// sources.
package metrics

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"runtime"
	rt "runtime/metrics"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/counters"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/telemetry/promtext"
)

// Facts are the values that do not change while the daemon runs.
type Facts struct {
	Version, Commit, Architecture, Driver, Kernel, OS, OSVersion, ID string

	CPUs   int
	Memory int64
}

// Server serves scrapes. Its fields are the sources of the metrics, and all are required.
type Server struct {
	Facts    Facts
	Measured *counters.Set
	Health   *health.Board
	// Problems returns the swarm's list. It fails on a node that is no manager.
	Problems   func(context.Context) ([]skepapi.ProblemStatus, error)
	Containers interface {
		List(context.Context, engine.ListOptions) ([]container.Summary, error)
	}
	Events interface {
		Counts() (published uint64, listeners int)
	}
	// Member is this node's membership in a swarm.
	Member interface {
		Info(context.Context) swarm.Info
		// Certificate returns when the node's certificate expires, or zero outside a swarm.
		Certificate() time.Time
		// Control returns an error if the node is not a manager.
		Control() (*control.API, error)
	}
	Log *slog.Logger

	began time.Time
}

// Limits of scrapes.
const (
	headTime   = 10 * time.Second
	answerTime = time.Minute
	maxScrapes = 4 // concurrent scrapes; more are asked to retry
)

// Serve answers on l until ctx ends.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	s.began = time.Now()
	mux, slots := http.NewServeMux(), make(chan struct{}, maxScrapes)
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		default:
			http.Error(w, "others are being answered: try again", http.StatusServiceUnavailable)
			return
		}
		p, err := s.collect(r.Context())
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", promtext.ContentType)
		w.Write(p.Bytes())
	})
	srv := &http.Server{
		Handler: mux, ReadHeaderTimeout: headTime, ReadTimeout: headTime, WriteTimeout: answerTime, IdleTimeout: 5 * time.Minute, MaxHeaderBytes: 16 << 10,
		ErrorLog: slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug),
	}
	stop := context.AfterFunc(ctx, func() { srv.Close() })
	defer stop()
	s.Log.Info("metrics are served", "addr", l.Addr().String())
	if err := srv.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// collect reads all metrics.
func (s *Server) collect(ctx context.Context) (*page, error) {
	p := &page{}
	if err := s.engine(ctx, p); err != nil {
		return nil, err
	}
	for _, c := range s.Health.List() {
		p.put(condition, 1, string(c.Kind), c.Kind.Level().String(), c.About)
	}
	s.problems(ctx, p)
	s.node(ctx, p)
	if api, err := s.Member.Control(); err == nil {
		s.manager(api, p)
	}
	s.process(p)
	return p, nil
}

func (s *Server) engine(ctx context.Context, p *page) error {
	f := s.Facts
	p.put(engineInfo, 1, f.Version, f.Commit, f.Architecture, f.Driver, f.Kernel, f.OS, runtime.GOOS, f.OSVersion, f.ID)
	p.put(engineCPUs, float64(f.CPUs))
	p.put(engineMemory, float64(f.Memory))
	list, err := s.Containers.List(ctx, engine.ListOptions{All: true})
	if err != nil {
		return err
	}
	states := map[string]int{}
	for _, c := range list {
		switch c.State {
		case container.StateRunning, container.StatePaused:
			states[string(c.State)]++
		default:
			states["stopped"]++
		}
	}
	for _, state := range []string{"running", "paused", "stopped"} {
		p.put(containerStates, float64(states[state]), state)
	}
	p.times(containerActions, s.Measured.Times(counters.Containers))
	p.times(networkActions, s.Measured.Times(counters.Networks))
	p.times(imageActions, s.Measured.Times(counters.Images))
	p.put(healthChecks, float64(s.Measured.Events(counters.HealthChecks)))
	p.put(healthFailed, float64(s.Measured.Events(counters.HealthChecksFailed)))
	published, listeners := s.Events.Counts()
	p.put(eventsLogged, float64(published))
	p.put(eventListeners, float64(listeners))
	return nil
}

func (s *Server) node(ctx context.Context, p *page) {
	info := s.Member.Info(ctx)
	if info.NodeID != "" {
		id := ""
		if info.Cluster != nil {
			id = info.Cluster.ID
		}
		p.put(nodeInfo, 1, id, info.NodeID)
	}
	p.put(nodeManager, boolValue(info.ControlAvailable))
	if expiry := s.Member.Certificate(); !expiry.IsZero() {
		p.put(certificateExpiry, float64(expiry.Unix()))
	}
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// manager adds the metrics of the swarm, from this manager's state.
func (s *Server) manager(api *control.API, p *page) {
	v := api.Store.View()
	p.put(isLeader, boolValue(api.Raft.IsLeader()))
	reachable, hasLeader := map[bool]int{}, false
	for _, m := range api.Raft.Members() {
		reachable[m.Reachable]++
		hasLeader = hasLeader || m.Leader
	}
	p.put(managers, float64(reachable[true]), "true")
	p.put(managers, float64(reachable[false]), "false")
	p.put(logIndex, float64(v.Index()))
	states := map[swarm.NodeState]int{}
	for _, n := range v.Nodes() {
		if hasLeader || n.Down() {
			states[n.Status.State]++
		} else {
			states[swarm.NodeStateUnknown]++
		}
	}
	for _, state := range []swarm.NodeState{swarm.NodeStateUnknown, swarm.NodeStateDown, swarm.NodeStateReady, swarm.NodeStateDisconnected} {
		p.put(nodes, float64(states[state]), string(state))
	}
	s.services(v, hasLeader, p)
	p.put(services, float64(len(v.Services())))
	p.put(networks, float64(len(v.Networks())))
	p.put(secrets, float64(len(store.Secrets.List(v))))
	p.put(configs, float64(len(store.Configs.List(v))))
	p.times(transactions, s.Measured.Times(counters.Writes))
	p.times(snapshots, s.Measured.Times(counters.Snapshots))
	p.times(schedulingLag, s.Measured.Times(counters.Scheduling))
}

// states are the task states in Docker's metric.
var states = []cluster.State{
	cluster.StateNew, cluster.StatePending, cluster.StateAssigned, cluster.StateAccepted, cluster.StatePreparing, cluster.StateReady,
	cluster.StateStarting, cluster.StateRunning, cluster.StateComplete, cluster.StateShutdown, cluster.StateFailed, cluster.StateRejected,
	cluster.StateRemove, cluster.StateOrphaned,
}

// services counts tasks, in total and for each service. Without a leader no node reports its tasks, so the
// metrics of their states are left out.
func (s *Server) services(v store.View, hasLeader bool, p *page) {
	byState, wanted, running := map[cluster.State]int{}, map[string]int{}, map[string]int{}
	for _, t := range v.Tasks() {
		byState[t.Status.Outcome()]++
		if t.Desired == cluster.StateRunning {
			wanted[t.ServiceID]++
			if n := v.Node(t.NodeID); t.Status.Outcome() == cluster.StateRunning && n != nil && n.Status.State == swarm.NodeStateReady {
				running[t.ServiceID]++
			}
		}
	}
	all := slices.SortedFunc(slices.Values(v.Services()), func(a, b *cluster.Service) int { return strings.Compare(a.Spec.Name, b.Spec.Name) })
	for _, svc := range all {
		n := wanted[svc.ID]
		if r := svc.Spec.Mode.Replicated; r != nil && r.Replicas != nil {
			n = int(*r.Replicas)
		}
		p.put(tasksWanted, float64(n), svc.Spec.Name)
	}
	if !hasLeader {
		return
	}
	for _, state := range states {
		p.put(tasks, float64(byState[state]), state.String())
	}
	for _, svc := range all {
		p.put(tasksRunning, float64(running[svc.ID]), svc.Spec.Name)
	}
}

// process adds the metrics of the daemon's process, under the standard names for Go programs.
func (s *Server) process(p *page) {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) == nil {
		p.put(processCPU, time.Duration(u.Utime.Nano()+u.Stime.Nano()).Seconds())
	}
	if b, err := os.ReadFile("/proc/self/statm"); err == nil {
		if f := strings.Fields(string(b)); len(f) > 1 {
			pages, _ := strconv.ParseFloat(f[1], 64)
			p.put(processMemory, pages*float64(os.Getpagesize()))
		}
	}
	if d, err := os.ReadDir("/proc/self/fd"); err == nil {
		p.put(processFiles, float64(len(d)))
	}
	p.put(processStart, float64(s.began.Unix()))
	p.put(goroutines, float64(runtime.NumGoroutine()))
	heap := []rt.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	rt.Read(heap)
	p.put(goHeap, float64(heap[0].Value.Uint64()))
}

// problems counts the swarm's problems by their kinds and subjects.
func (s *Server) problems(ctx context.Context, p *page) {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // then this manager answers in place of the leader
	defer cancel()
	all, _ := s.Problems(ctx)
	counts := map[[3]string]float64{}
	for _, x := range all {
		counts[[3]string{x.Condition, string(x.Severity), x.Name}]++
	}
	for _, labels := range slices.SortedFunc(maps.Keys(counts), func(a, b [3]string) int { return slices.Compare(a[:], b[:]) }) {
		p.put(problems, counts[labels], labels[:]...)
	}
}

package httpapi

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/apiserver/networks"
	"github.com/skep-dev/skep/internal/apiserver/servicelogs"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/alerts"
	"github.com/skep-dev/skep/internal/manager/alerts/notify"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/manager/nodes"
	"github.com/skep-dev/skep/internal/manager/stacks"
	"github.com/skep-dev/skep/internal/manager/stacks/gitdeploy"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
	"github.com/skep-dev/skep/internal/testenv"
)

// reader is a manager that has a part of the log.
type reader struct {
	api     *control.API
	grants  *grants.API
	gateway *gateways.API
	data    *volumes.API
	alerts  *alerts.API
	nodes   *nodes.API
	stacks  *stacks.API
	git     *gitdeploy.API
	health  *health.Board
	store   *store.Store
	has     int  // entries of the log
	needs   int  // entries that there were when it joined
	leads   bool // according to its own state
	cut     bool // it reaches neither a leader nor a majority
	breaks  int  // every so many calls to the leader are lost; 0: none
	calls   int
	leader  *reader
	entries *[][]byte
	start   error // the error while the manager is starting
	full    error // the error of writes
}

func (m *reader) IsLeader() bool { return m.leads }
func (m *reader) VerifyLeader(context.Context) error {
	if m.cut || !m.leads {
		return errs.ErrNotLeader
	}
	return nil
}
func (m *reader) Complete() error {
	if m.has < m.needs {
		return errs.Unavailablef("this manager is starting")
	}
	return nil
}
func (m *reader) OnDisk() (store.Frozen, error)             { return m.store.Freeze(), m.Complete() }
func (m *reader) CheckRemove(context.Context, string) error { return nil }
func (m *reader) Members() []raftlog.Member {
	return []raftlog.Member{{ID: "m1", Leader: true, Reachable: true, Voter: true}}
}

func (m *reader) Propose(_ context.Context, changes ...store.Change) error {
	if m.full != nil {
		return m.full
	}
	b, err := m.store.Encode(store.Entry{At: time.Now(), Changes: changes})
	if err != nil {
		return err
	}
	*m.entries = append(*m.entries, b)
	return m.follow(len(*m.entries))
}

// follow applies the log up to an entry.
func (m *reader) follow(to int) error {
	for ; m.has < to; m.has++ {
		e, err := m.store.Decode((*m.entries)[m.has])
		if err == nil {
			err = m.store.Apply(uint64(m.has+1), e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *reader) Forward(ctx context.Context, name string, _ bool, body []byte) ([]byte, error) {
	m.calls++
	if m.cut || m.breaks > 0 && m.calls%m.breaks == 0 {
		return nil, errs.Unavailablef("the swarm does not have a leader")
	}
	return m.leader.api.Calls.Handle(ctx, name, body)
}

// Info, Logs and Trace behave as in the daemon of this manager.
func (m *reader) Info(context.Context) swarm.Info {
	return swarm.Info{LocalNodeState: swarm.LocalNodeStateActive, ControlAvailable: true}
}

func (m *reader) Logs(ctx context.Context, service, task string, opts servicelogs.Options, head func(bool), yield func(servicelogs.Entry) error) error {
	if m.start != nil {
		return m.start
	}
	r := servicelogs.Reader{Control: logsControl(m.api), Nodes: m}
	return r.Logs(ctx, service, task, opts, head, yield)
}

func (m *reader) Trace(ctx context.Context, task string) ([]skepapi.Step, error, error) {
	if m.start != nil {
		return nil, nil, m.start
	}
	r := servicelogs.Reader{Control: logsControl(m.api), Nodes: m}
	return r.Trace(ctx, task)
}

// Open returns an error: nodes have no logs.
func (m *reader) Open(_ context.Context, node, _ string, _ any) (servicelogs.Frames, error) {
	return nil, errs.NotFoundf("node %s has no such task", node)
}

func newReader(leader *reader, entries *[][]byte) *reader {
	m := &reader{store: store.New(), leader: leader, entries: entries}
	m.api = control.New(m.store, m, m, slog.New(slog.DiscardHandler))
	m.grants, m.gateway = grants.New(m.api.Calls), gateways.New(m.api.Calls, m)
	m.data = volumes.New(m.api.Calls, volumes.Config{Progress: func(string) (int64, int64) { return 0, 0 }})
	m.git = gitdeploy.New(m.api.Calls, &gitdeploy.Loop{Store: m.store, NewID: func() string { return "run" }})
	m.stacks = stacks.New(m.api.Calls, stacks.Config{
		Control: m.api, Gateways: gateways.NewChecker(m.gateway, nil),
		Permit: func(ctx context.Context, as cluster.Submitter, p *skepapi.Proposal) error {
			return m.server().PermitProposal(ctx, as, p)
		},
	})
	m.nodes = nodes.New(m.api.Calls, "", m.api.Nodes.Get)
	m.health = health.New(slog.New(slog.DiscardHandler))
	m.alerts = alerts.New(m.api.Calls, problems.Source{
		Health: m.health, Reports: func() (map[string][]health.Condition, bool) { return nil, true },
	}, &notify.Sender{})
	return m
}

// bareHost is a host without volumes.
type bareHost struct{ Volumes }

func (bareHost) List(context.Context, Filters) (volume.ListResponse, error) {
	return volume.ListResponse{}, nil
}

func (bareHost) Inspect(_ context.Context, name string) (volume.Volume, error) {
	return volume.Volume{}, errs.NotFoundf("get %s: no such volume", name)
}

type bareNetworks struct{ networks.Host }

func (bareNetworks) List(context.Context) ([]network.Inspect, error) { return nil, nil }
func (bareNetworks) Inspect(_ context.Context, ref string) (network.Inspect, error) {
	return network.Inspect{}, errs.NotFoundf("network %s not found", ref)
}

func logsControl(a *control.API) servicelogs.Control {
	return servicelogs.Control{
		Service: a.Services.Get, Task: a.Tasks.Get, Tasks: a.Tasks.List, Steps: a.Tasks.Steps, Nodes: a.Nodes.List,
		Removals: func() []cluster.Happening { return nil },
	}
}

// readingMember is a reader that implements Member.
type readingMember struct {
	noMember
	m *reader
}

func (r readingMember) Info(ctx context.Context) swarm.Info { return r.m.Info(ctx) }

// server returns the API of the manager.
func (m *reader) server() *Server {
	state := func() (Control, error) {
		if m.start != nil {
			return Control{}, m.start
		}
		return ControlOf(m.api), nil
	}
	return &Server{
		Events: eventbus.New(), Volumes: bareHost{}, Member: readingMember{m: m}, Control: state, Logs: m, Log: slog.New(slog.DiscardHandler),
		Gateway:        func() (Gateway, error) { return m.gateway, m.start },
		Data:           func() (Data, error) { return m.data, m.start },
		Stacks:         func() (Stacks, error) { return m.stacks, m.start },
		GitDeploys:     func() (GitDeploys, error) { return m.git, m.start },
		Reboots:        func() (Reboots, error) { return m.nodes, m.start },
		Alerts:         func() (Alerts, error) { return m.alerts, m.start },
		ManagedPlugins: noPlugins{}, SwarmPlugins: noPlugins{},
		Grants: func() (Grants, error) { return m.grants, m.start },
		Networks: &networks.Networks{Host: bareNetworks{}, SwarmInfo: m.Info, Swarm: func() (networks.Swarm, error) {
			if m.start != nil {
				return nil, m.start
			}
			return m.api.Networks, nil
		}},
	}
}

// swarmReads returns the paths of all GET routes that return objects of the swarm, with the newest object of
// each kind. It includes new routes.
func swarmReads(t *testing.T, s *Server, newest map[string]string) (paths []string) {
	t.Helper()
	of := map[string]bool{}
	for _, rt := range s.clusterRoutes() {
		of[rt.pattern] = true
	}
	for _, pattern := range []string{"GET /networks", "GET /networks/{id}", "GET /volumes", "GET /volumes/{name...}"} {
		of[pattern] = true
	}
	for _, rt := range s.routes() {
		path, read := strings.CutPrefix(rt.pattern, "GET ")
		if !read || !of[rt.pattern] || strings.HasPrefix(path, "/skep/files/") { // shipped files are not in the replicated state
			continue
		}
		kind := strings.Split(strings.TrimPrefix(path, "/skep"), "/")[1]
		if begin, rest, is := strings.Cut(path, "{"); is {
			if newest[kind] == "" {
				t.Fatalf("%s: the test needs an object for it", rt.pattern)
			}
			_, end, _ := strings.Cut(rest, "}")
			path = begin + newest[kind] + end
		}
		if strings.HasSuffix(path, "/logs") {
			path += "?stdout=1"
		}
		paths = append(paths, path)
	}
	return paths
}

func get(h http.Handler, path string) (status int, body, missing string) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
	b, _ := io.ReadAll(w.Result().Body)
	missing = w.Header().Get("Warning")
	var list volume.ListResponse
	if json.Unmarshal(b, &list) == nil && len(list.Warnings) > 0 {
		missing += strings.Join(list.Warnings, "")
	}
	return w.Code, string(b), missing
}

// TestReadsAreCompleteOrRefused sends all reads to managers that are starting, catching up, disconnected or
// without a leader. The answer is that of the leader; or, without a leader, the state of the last entry that
// the manager has; or an error.
func TestReadsAreCompleteOrRefused(t *testing.T) {
	r := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	synctest.Test(t, func(t *testing.T) {
		var entries [][]byte
		leader := newReader(nil, &entries)
		leader.leads = true
		newest := fill(t, leader)
		truth := leader.server().Handler()
		answered, refused := 0, 0
		for range 60 {
			m := newReader(leader, &entries)
			m.needs, m.cut = r.IntN(len(entries)+1), r.IntN(2) == 0
			if r.IntN(3) == 0 {
				m.breaks = 1 + r.IntN(3)
			}
			if err := m.follow(r.IntN(len(entries) + 1)); err != nil {
				t.Fatal(err)
			}
			m.leads = m.cut && m.has >= m.needs && r.IntN(2) == 0
			if r.IntN(8) == 0 {
				m.start = errs.Unavailablef("this manager is starting")
			}
			then := newReader(nil, &entries) // the leader at the last entry that m has
			then.leads = true
			if err := then.follow(m.has); err != nil {
				t.Fatal(err)
			}
			past, h := then.server().Handler(), m.server().Handler()
			what := fmt.Sprintf("a manager with %d of %d entries, which needs %d; leads %v, cut off %v, loses one call of %d, starting: %v",
				m.has, len(entries), m.needs, m.leads, m.cut, m.breaks, m.start != nil)
			for _, path := range swarmReads(t, m.server(), newest) {
				status, body, missing := get(h, path)
				logs := strings.Contains(path, "/logs?") // the answer begins before all nodes have answered
				if status == http.StatusServiceUnavailable || missing != "" || logs && (strings.Contains(body, "Error grabbing logs") || m.breaks > 0) {
					refused++
					continue
				}
				answered++
				wantStatus, want, _ := get(truth, path)
				if status == wantStatus && body == want {
					continue
				}
				// Without a leader the states of nodes are unknown, and a history says that there is none.
				then.cut = !m.leads && (strings.HasPrefix(path, "/nodes") || strings.HasSuffix(path, "/revisions"))
				then.leads = !then.cut
				pastStatus, old, _ := get(past, path)
				if alone := m.cut || m.breaks > 0; !alone || m.Complete() != nil || status != pastStatus || body != old {
					t.Errorf("%s answers %s with %d %.200s", what, path, status, body)
				}
			}
		}
		if answered == 0 || refused == 0 {
			t.Errorf("%d reads were answered and %d refused, want some of each", answered, refused)
		}
	})
}

func TestAStartingManagerConfirmsNoRemovalOfAClusterVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var entries [][]byte
		m := newReader(nil, &entries)
		m.start = errs.Unavailablef("this manager is starting")

		w := httptest.NewRecorder()
		m.server().Handler().ServeHTTP(w, httptest.NewRequest("DELETE", "/volumes/shared?force=1", nil))
		if w.Code != http.StatusServiceUnavailable {
			t.Errorf("the answer is %d %s", w.Code, w.Body)
		}
	})
}

// fill creates several objects of each kind, and returns the newest.
func fill(t *testing.T, m *reader) map[string]string {
	t.Helper()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	root, err := pki.NewRoot(time.Now())
	ok(err)
	key, err := root.KeyPEM()
	ok(err)
	changes, err := control.Bootstrap(control.Founding{
		ClusterID: "c1", NodeID: "m1", Addr: "10.0.0.1:2377", Description: &swarm.NodeDescription{Hostname: "m1"},
		RootCA: cluster.RootCA{Cert: root.CertPEM(), Key: key, WorkerToken: pki.NewToken(root), ManagerToken: pki.NewToken(root)},
	})
	ok(err)
	ctx := t.Context()
	ok(m.Propose(ctx, changes...))
	newest := map[string]string{}
	for i := range 5 {
		name := func(kind string) swarm.Annotations { return swarm.Annotations{Name: fmt.Sprint(kind, i)} }
		newest["nodes"] = name("n").Name
		ok(m.Propose(ctx, store.Nodes.Create(&cluster.Node{ID: newest["nodes"], Spec: &swarm.NodeSpec{Role: swarm.NodeRoleWorker},
			Description: &swarm.NodeDescription{Hostname: "host"}, Status: cluster.NodeStatus{State: swarm.NodeStateReady}})))
		newest["configs"], err = m.api.Configs.Create(ctx, swarm.ConfigSpec{Annotations: name("c"), Data: []byte("x")})
		ok(err)
		newest["secrets"], err = m.api.Secrets.Create(ctx, swarm.SecretSpec{Annotations: name("s"), Data: []byte("x")})
		ok(err)
		newest["networks"], err = m.api.Networks.Create(ctx, network.CreateRequest{Name: name("net").Name, Driver: "overlay"})
		ok(err)
		spec := swarm.ServiceSpec{Annotations: name("web"), TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "busybox:1"}}}
		made, err := m.api.Services.Create(ctx, spec, control.ServiceOptions{})
		ok(err)
		newest["services"], newest["tasks"] = made.ID, fmt.Sprint("t", i)
		job := swarm.ServiceSpec{Annotations: name("job"), TaskTemplate: spec.TaskTemplate, Mode: swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}}
		job.Labels = map[string]string{"skep.schedule": "@daily"}
		newest["jobs"] = job.Name
		_, err = m.api.Services.Create(ctx, job, control.ServiceOptions{})
		ok(err)
		ok(m.Propose(ctx, store.CreateTask(&cluster.Task{ID: newest["tasks"], ServiceID: made.ID, SpecVersion: m.store.View().Service(made.ID).SpecVersion,
			Slot: 1, NodeID: newest["nodes"], Desired: cluster.StateRunning, Status: cluster.Status{State: cluster.StateRunning}})))
		use := &volume.AccessMode{Scope: volume.ScopeSingleNode, Sharing: volume.SharingNone, MountVolume: &volume.TypeMount{}}
		vol, err := m.api.Volumes.Create(ctx,
			volume.CreateRequest{Name: name("vol").Name, Driver: "csi", ClusterVolumeSpec: &volume.ClusterVolumeSpec{AccessMode: use}})
		ok(err)
		newest["volumes"], newest["backups"] = vol.Name, name("b").Name
		ok(m.Propose(ctx, store.Backups.Create(&cluster.Backup{ID: newest["backups"], Kind: cluster.BackupDump, State: cluster.BackupFailed})))
	}
	shop := &cluster.Stack{Name: "shop", Values: cluster.StackValues{Backup: "@daily"}, Oldest: 1, Revision: 1}
	commit := &cluster.Revision{Stack: "shop", Number: 1, ConfigID: "content", Phase: cluster.Served, Build: &cluster.Build{ID: "{run}"}}
	log := &cluster.RunLog{ID: "{run}", Text: []byte("log")}
	if err := m.Propose(t.Context(), store.Stacks.Create(shop), store.Revisions.Create(commit), store.RunLogs.Create(log)); err != nil {
		t.Fatal(err)
	}
	newest["stacks"] = shop.Name
	return newest
}

package engine

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/node/engine/endpoints"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/image"
)

// These tests need neither root nor containers.

func TestMergeImage(t *testing.T) {
	img := ocispec.Image{}
	img.Config = ocispec.ImageConfig{
		Entrypoint: []string{"/entry"}, Cmd: []string{"cmd"}, Env: []string{"A=image", "B=image"}, User: "bee",
		Labels: map[string]string{"l": "image", "m": "image"}, ExposedPorts: map[string]struct{}{"80/tcp": {}},
	}
	for _, tt := range []struct{ entry, cmd, wantEntry, wantCmd []string }{
		{nil, nil, []string{"/entry"}, []string{"cmd"}},
		{nil, []string{"mine"}, []string{"/entry"}, []string{"mine"}},
		{[]string{"/mine"}, nil, []string{"/mine"}, nil},
		{[]string{""}, []string{"x"}, nil, []string{"x"}},
	} {
		cfg := container.Config{Entrypoint: tt.entry, Cmd: tt.cmd, Env: []string{"B=mine"}, Labels: map[string]string{"l": "mine"}}
		mergeImage(&cfg, img)
		if !cmp.Equal(cfg.Entrypoint, tt.wantEntry) || !cmp.Equal(cfg.Cmd, tt.wantCmd) {
			t.Errorf("%v %v: %v %v", tt.entry, tt.cmd, cfg.Entrypoint, cfg.Cmd)
		}
		if d := cmp.Diff([]string{"A=image", "B=mine"}, cfg.Env); d != "" || cfg.User != "bee" || cfg.Labels["l"] != "mine" || cfg.Labels["m"] != "image" || len(cfg.ExposedPorts) != 1 {
			t.Errorf("%+v %s", cfg, d)
		}
	}
	theirs := image.Image{}
	theirs.Ext.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "a"}, Interval: time.Second, Retries: 4}
	cfg := container.Config{Healthcheck: &container.HealthConfig{Interval: time.Minute}}
	mergeDocker(&cfg, theirs)
	if h := cfg.Healthcheck; h.Interval != time.Minute || h.Retries != 4 || len(h.Test) != 2 {
		t.Errorf("health check %+v", h)
	}
}

// onRecord returns an unopened engine and a container with that record.
func onRecord(t *testing.T, rec record.Record) (*Engine, *Container) {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	records, err := record.Open(t.TempDir(), nil, log)
	if err != nil {
		t.Fatal(err)
	}
	e := &Engine{containers: map[string]*Container{}}
	e.deps = &deps{
		ctx: t.Context(), log: log, events: eventbus.New(), records: records, execs: newExecIndex(), forget: e.forget,
		endpoints: &endpoints.Connector{Records: records},
	}
	c := newContainer(e.deps, records.Entry(rec))
	records.Add(c.Entry)
	e.containers[rec.ID] = c
	return e, c
}

func TestBackOff(t *testing.T) {
	_, c := onRecord(t, record.Record{ID: strings.Repeat("a", 64), HostConfig: &container.HostConfig{RestartPolicy: container.RestartPolicy{Name: container.RestartPolicyAlways}}})
	var got []time.Duration
	for range 12 {
		d, again := c.restarts.next(1, time.Second)
		if !again {
			t.Fatal("policy always does not restart")
		}
		got = append(got, d)
	}
	if got[0] != 100*time.Millisecond || got[3] != 800*time.Millisecond || got[11] != time.Minute {
		t.Errorf("delays %v", got)
	}
	if d, _ := c.restarts.next(1, 11*time.Second); d != firstDelay {
		t.Errorf("delay after a good run: %v", d)
	}
	c.Rec.State.UserStop = true
	if _, again := c.restarts.next(0, 0); again {
		t.Error("the container restarts after a user stopped it")
	}
	c.Rec.State.UserStop, c.Rec.Swarm = false, true
	if _, again := c.restarts.next(0, 0); again {
		t.Error("the engine restarts a task's container, which only the agent may do")
	}
	c.Rec.Swarm = false
	c.Rec.HostConfig.RestartPolicy = container.RestartPolicy{Name: container.RestartPolicyOnFailure, MaximumRetryCount: 2}
	if _, again := c.restarts.next(0, 0); again {
		t.Error("on-failure after success")
	}
	if c.Rec.Restarts = 2; true {
		if _, again := c.restarts.next(1, 0); again {
			t.Error("more often than allowed")
		}
	}
}

// TestExecsThatAreNeverStartedAgeOut also checks that their number is limited until then.
func TestExecsThatAreNeverStartedAgeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rec := record.Record{ID: "c0", Config: &container.Config{}, State: record.State{Status: container.StateRunning}}
		e, _ := onRecord(t, rec)
		var last string
		for range 300 {
			var err error
			if last, err = e.ExecCreate(t.Context(), "c0", container.ExecCreateRequest{Cmd: []string{"true"}}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		if ids := e.deps.execs.list(rec); len(ids) != maxCreated || !slices.Contains(ids, last) {
			t.Errorf("%d execs wait", len(ids))
		}
		time.Sleep(createdLimit)
		if ids := e.deps.execs.list(rec); len(ids) != 0 {
			t.Errorf("%d execs wait for ever", len(ids))
		}
		if _, err := e.ExecInspect(t.Context(), last); !errdefs.IsNotFound(err) {
			t.Errorf("an old exec: %v", err)
		}
	})
}

func TestConfig(t *testing.T) {
	bad := Config{DataRoot: "rel", ExecRoot: "/" + strings.Repeat("x", 90), LogDriver: "splunk"}
	err := bad.Validate()
	for _, want := range []string{"data root \"rel\"", "leaves no room for sockets", "no image store", "splunk"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is not in %v", want, err)
		}
	}
}

// TestNoShim covers a container that exited while no daemon ran, and whose record still says that it runs.
// Operations that need its shim are refused.
func TestNoShim(t *testing.T) {
	id := strings.Repeat("a", 64)
	e, c := onRecord(t, record.Record{ID: id, Config: &container.Config{}, HostConfig: &container.HostConfig{}, State: record.State{Status: container.StateRunning}})
	c.run = newRun(c, nil)
	x, err := e.ExecCreate(t.Context(), id, container.ExecCreateRequest{Cmd: []string{"true"}})
	if err != nil {
		t.Fatal(err)
	}
	for what, err := range map[string]error{
		"pause": e.Pause(t.Context(), id), "resize": e.Resize(t.Context(), id, 1, 1), "kill": c.run.signal(t.Context(), 9),
		"exec": e.ExecStart(t.Context(), x, false, nil, Streams{}, nil),
	} {
		if !errdefs.IsConflict(err) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func TestTop(t *testing.T) {
	out := "UID PID PPID CMD\nroot 1 0 init\nroot 42 1 sleep 1000 2000\n"
	got, err := topOf(out, map[string]bool{"42": true})
	if err != nil || !cmp.Equal(got.Processes, [][]string{{"root", "42", "1", "sleep 1000 2000"}}) {
		t.Errorf("%+v %v", got, err)
	}
	if _, err := topOf("A B\n", nil); err == nil {
		t.Error("ps output without a PID column is accepted")
	}
}

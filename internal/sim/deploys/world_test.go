// Package deploys runs the calls and the loop of stacks with those of services, on a fake clock.
package deploys

import (
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/networks/allocate"
	"github.com/skep-dev/skep/internal/manager/services/hooks"
	"github.com/skep-dev/skep/internal/manager/services/replicas"
	"github.com/skep-dev/skep/internal/manager/services/rollout"
	"github.com/skep-dev/skep/internal/manager/services/schedule"
	"github.com/skep-dev/skep/internal/manager/stacks"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Values of world.status besides those of HTTP.
const refuses, hangs = 0, 1

// world is a manager with the stack shop, whose tasks run as soon as they have a node.
type world struct {
	*volumetest.Swarm
	t       *testing.T
	control *control.API
	stacks  *stacks.API
	source  problems.Source
	rights  *cluster.ClientRights
	depose  func()

	// status is the answer of a site, unless its image is web:1. That one always works.
	status, perMinute, failingPercent atomic.Uint64
	slow, lost                        atomic.Bool // all answers
	// failure is the status in which the tasks of the image "broken" end.
	failure atomic.Pointer[cluster.Status]
}

func (*world) IsLeader() bool                            { return true }
func (*world) VerifyLeader(context.Context) error        { return nil }
func (*world) Complete() error                           { return nil }
func (*world) Members() []raftlog.Member                 { return nil }
func (*world) CheckRemove(context.Context, string) error { return nil }
func (w *world) OnDisk() (store.Frozen, error)           { return w.Freeze(), nil }

// Propose refuses what a seal forbids, as the leader's log does.
func (w *world) Propose(ctx context.Context, changes ...store.Change) error {
	if err := seal.Check(w.Store, changes); err != nil {
		return err
	}

	return w.Swarm.Propose(ctx, changes...)
}

var quiet = slog.New(slog.DiscardHandler)

func simulate(t *testing.T, name string, play func(*world)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w := &world{Swarm: volumetest.New(t, "a", "b"), t: t, depose: func() {}}
			w.status.Store(http.StatusOK)
			w.control = control.New(w.Store, w, nil, quiet)
			w.stacks = stacks.New(w.control.Calls, stacks.Config{Control: w.control, Gateways: w, Permit: w.permit})
			w.source = problems.Source{Health: health.New(quiet), Reports: func() (map[string][]health.Condition, bool) { return nil, true }}
			w.Write(store.Networks.Create(&cluster.Network{ID: "ingress", Subnet: netip.MustParsePrefix("10.0.0.0/24"), Spec: &swarm.NetworkSpec{Ingress: true}}))
			w.AddService(cluster.GatewayService, 0, nil, labels.Gateway+"=true")

			w.elect()
			defer func() { w.depose() }()
			play(w)
		})
	})
}

// elect replaces the leader's loops by ones that know only the store.
func (w *world) elect() {
	w.depose()
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	w.depose = func() { cancel(); running.Wait() }

	for _, run := range []func(context.Context) error{
		(&stacks.Loop{Store: w.Store, Propose: w.Propose, Log: quiet}).Run,
		(&revisions.Loop{
			API: w.stacks.Revisions, Store: w.Store, Propose: w.Propose, Problems: w.source.List,
			Health: w.source.Health, Log: quiet,
		}).Run,
		(&allocate.Loop{Store: w.Store, Propose: w.Propose, Log: quiet}).Run,
		(&replicas.Loop{Store: w.Store, Propose: w.Propose, NewID: w.NewID, Log: quiet}).Run,
		(&schedule.Loop{Store: w.Store, Propose: w.Propose, NewID: w.NewID, Log: quiet}).Run,
		(&rollout.Loop{Store: w.Store, Propose: w.Propose, NewID: w.NewID, Log: quiet}).Run,
		(&hooks.Loop{Store: w.Store, Propose: w.Propose, NewID: w.NewID, Log: quiet}).Run,
		reconcile.Loop{Name: "nodes", Store: w.Store, Kinds: []store.Kind{store.KindTask}, Propose: w.Propose, Log: quiet, Plan: w.runTasks}.Run,
	} {
		running.Go(func() { _ = run(ctx) }) // it ends with ctx
	}
}

// runTasks stands for the agents, and for the check of new tasks, which test/scenarios runs with real gateways.
func (w *world) runTasks(now time.Time) (todo reconcile.Todo, _ time.Time) {
	v := w.View()

	for _, s := range v.Services() {
		for _, t := range v.TasksOf(s.ID) {
			next := cluster.Status{State: cluster.StateRunning, Serving: true}
			switch {
			case t.NodeID == "" || t.Status.State.Terminal():
				continue
			case t.Desired > cluster.StateRunning:
				next = cluster.Status{State: cluster.StateShutdown}
			case t.Desired < cluster.StateRunning:
				next = cluster.Status{State: cluster.StateReady}
			case t.Unchecked:
				admitted := *t
				admitted.Unchecked = false
				todo.Add(store.UpdateTask(&admitted))
			case cluster.Job(s.Spec):
				next = cluster.Status{State: cluster.StateComplete}
			case imageOf(s) == "broken" && t.SpecVersion == s.SpecVersion:
				next = *w.failure.Load()
			}

			if next.State > t.Status.State {
				next.At = now
				todo.Add(store.SetStatus(t.ID, next))
			}
		}
	}

	return todo, time.Time{}
}

func imageOf(s *cluster.Service) string { return s.Spec.TaskTemplate.ContainerSpec.Image }

// permit is a revisions.Permit that allows everything, if it is asked with the rights of the client.
func (w *world) permit(_ context.Context, as cluster.Submitter, _ *skepapi.Proposal) error {
	if !reflect.DeepEqual(as.Rights, w.rights) {
		w.t.Errorf("a write is checked as %+v, and the client has the rights %+v", as, w.rights)
	}

	return nil
}

// Counts implements revisions.Gateways.
func (w *world) Counts(_ string, from, to time.Time) cluster.RequestCounts {
	n := uint64(max(0, to.Sub(from).Minutes()) * float64(w.perMinute.Load()))
	c := cluster.RequestCounts{Requests: n, Failed: n * w.failingPercent.Load() / 100}
	if c.Served = n - c.Failed; w.slow.Load() {
		c.Slow = c.Served
	} else if w.lost.Load() {
		c.Served, c.Lost = 0, c.Served
	}
	return c
}

// CheckSite implements revisions.Gateways.
func (w *world) CheckSite(_ context.Context, serviceID string) (gateways.Answer, error) {
	answer := gateways.Answer{URL: "https://shop.test/", Visit: feed.Visit{End: feed.VisitComplete, Status: int(w.status.Load())}}
	if imageOf(w.View().Service(serviceID)) == "web:1" {
		answer.Status = http.StatusOK
	}

	switch answer.Status {
	case refuses:
		answer.End = feed.VisitClosed
	case hangs:
		answer.End = feed.VisitUnanswered
	}

	return answer, nil
}

// CheckPages implements revisions.Gateways.
func (*world) CheckPages(context.Context, string) []string { return nil }

// ClosedPorts implements revisions.Gateways.
func (*world) ClosedPorts(context.Context, string) ([]gateways.ClosedPort, error) { return nil, nil }

// Baseline implements revisions.Gateways.
func (w *world) Baseline(serviceID string, deploy time.Time) cluster.RequestCounts {
	return w.Counts(serviceID, deploy.Add(-skepapi.RequestHistory), deploy)
}

// LastGrade implements revisions.Gateways.
func (*world) SiteFailure(store.View, *cluster.Service, string, time.Time) string { return "" }

func (*world) LastGrade(store.View, string) gateways.Grade { return gateways.Works }

// service returns the spec of a service of the stack. Its labels are KEY=VALUE.
func service(name, image string, more ...string) swarm.ServiceSpec {
	spec := swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: "shop_" + name, Labels: map[string]string{cluster.LabelStack: "shop"}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: image}},
	}
	for _, label := range more {
		key, value, _ := strings.Cut(label, "=")
		spec.Labels[key] = value
	}
	return spec
}

func web(image string, more ...string) swarm.ServiceSpec {
	return service("web", image, append(more, labels.HTTPHost+"=shop.test", labels.HTTPPort+"=80")...)
}

func (w *world) must(_ any, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// submit submits the services as `stack deploy --prune` does.
func (w *world) submit(specs ...swarm.ServiceSpec) *cluster.Revision {
	w.t.Helper()

	content := revision.Content{Number: 1, Stack: &compose.Stack{Name: "shop"}}
	for _, spec := range specs {
		content.Stack.Services = append(content.Stack.Services, compose.Service{Name: strings.TrimPrefix(spec.Name, "shop_"), Spec: spec})
	}
	config, err := content.Spec()
	w.must(nil, err)

	answer, err := w.stacks.Submit(w.t.Context(), cluster.StackCall[skepapi.Submission]{Stack: "shop", Rights: w.rights, Body: skepapi.Submission{
		Cause: cluster.ByHand, Content: &config, Client: cluster.Submitter{Rights: w.rights}, OrderOptions: cluster.OrderOptions{Prune: true},
	}})
	w.must(nil, err)

	return answer.Revision
}

// deploy submits the services, and waits until the revision serves or has ended.
func (w *world) deploy(specs ...swarm.ServiceSpec) {
	w.t.Helper()
	number := w.submit(specs...).Number

	for began := time.Now(); w.history().Get(number).Phase.UnderWay(); time.Sleep(100 * time.Millisecond) {
		if time.Since(began) > 10*time.Minute {
			w.t.Fatalf("the deploy does not end: %+v", w.history().Get(number))
		}
	}
}

// update replaces the spec of a service, as `service update` does.
func (w *world) update(spec swarm.ServiceSpec, o control.ServiceOptions) {
	w.t.Helper()
	s := w.View().ServiceByName(spec.Name)
	w.must(w.control.Services.Update(w.t.Context(), s.ID, s.Version, spec, o))
}

// history returns the revisions that the client sees.
func (w *world) history() cluster.History {
	w.t.Helper()
	answer, err := w.stacks.History(w.t.Context(), cluster.StackCall[int]{Stack: "shop", Rights: w.rights})
	w.must(nil, err)

	return answer.Revisions
}

// expect checks the phase of a revision, and that its explanation has some words.
func (w *world) expect(number int, phase cluster.Phase, words string) *cluster.Revision {
	w.t.Helper()
	h := w.history()
	r := h.Get(number)

	if text := strings.Join(revision.Explain(h, r), "\n"); r.Phase != phase || !strings.Contains(text, words) {
		w.t.Fatalf("revision %d is %s (%q), want %s (%q)", number, r.Phase, text, phase, words)
	}

	return r
}

// runs checks the images of the stack's services.
func (w *world) runs(want ...string) {
	w.t.Helper()
	var got []string
	for _, s := range w.View().Services() {
		if !cluster.IsGateway(s.Spec) {
			got = append(got, imageOf(s))
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		w.t.Errorf("the stack runs %v, want %v", got, want)
	}
}

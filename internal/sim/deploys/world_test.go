// Package deploys runs the calls and the loop of stacks with those of services, on a fake clock.
package deploys

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/stacks"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Values of world.status besides those of HTTP.
const refuses, hangs = 0, 1

// world is a manager with the stack shop, whose tasks run as soon as they are deployed.
type world struct {
	*volumetest.Swarm
	t       *testing.T
	control *control.API
	stacks  *stacks.API
	source  problems.Source
	rights  *cluster.ClientRights
	depose  func()

	status, perMinute, failingPercent atomic.Uint64
	slow, lost                        atomic.Bool // all answers
}

func (*world) IsLeader() bool                            { return true }
func (*world) VerifyLeader(context.Context) error        { return nil }
func (*world) Complete() error                           { return nil }
func (*world) Members() []raftlog.Member                 { return nil }
func (*world) CheckRemove(context.Context, string) error { return nil }
func (w *world) OnDisk() (store.Frozen, error)           { return w.Freeze(), nil }

var quiet = slog.New(slog.DiscardHandler)

func simulate(t *testing.T, name string, play func(*world)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w := &world{Swarm: volumetest.New(t, "a", "b"), t: t, depose: func() {}}
			w.status.Store(http.StatusOK)
			w.control = control.New(w.Store, w, nil, quiet)
			w.stacks = stacks.New(w.control.Calls, w.counts)
			w.source = problems.Source{Health: health.New(quiet), Reports: func() (map[string][]health.Condition, bool) { return nil, true }}
			w.Write(store.Networks.Create(&cluster.Network{ID: "ingress", Subnet: netip.MustParsePrefix("10.0.0.0/24"), Spec: &swarm.NetworkSpec{Ingress: true}}))
			w.AddService(cluster.GatewayService, 0, nil, labels.Gateway+"=true")
			w.elect()
			play(w)
		})
	})
}

// elect replaces the leader's loop by one that knows only the store.
func (w *world) elect() {
	w.depose()
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	w.depose = func() { cancel(); running.Wait() }
	running.Go(func() {
		_ = (&stacks.Loop{
			Store: w.Store, Propose: w.Propose, NewID: w.NewID, ShowService: control.ShowService, ShowTasks: control.ShowTasks,
			Execute: w.execute, Counts: w.counts, Problems: w.source.List, Sites: w,
			Health: w.source.Health, Log: quiet,
		}).Run(ctx)
	})
}

// execute stands for the executor, which test/scenarios runs with the API. It writes the services of a rollback.
func (w *world) execute(ctx context.Context, as cluster.Submitter, e *deploy.Executor) (err error) {
	if !reflect.DeepEqual(as.Rights, w.rights) || e.Order.BackTo == 0 || !e.Order.Prune {
		w.t.Errorf("the order %+v is carried out as %+v", e.Order, as)
	}
	names := (&deploy.Plan{Stack: e.Revision.Stack}).ServiceNames()
	for _, s := range w.View().Services() {
		if !cluster.IsGateway(s.Spec) && !slices.Contains(names, s.Spec.Name) {
			err = errors.Join(err, w.control.Services.Remove(ctx, s.ID))
		}
	}
	for _, s := range e.Revision.Stack.Services {
		proposed := skepapi.ProposedService{ID: cmp.Or(w.View().ServiceByName(s.Spec.Name), &cluster.Service{}).ID, Spec: s.Spec}
		if err := cmp.Or(err, w.control.Proposals.Check(ctx, skepapi.Proposal{Services: []skepapi.ProposedService{proposed}})); err != nil {
			return err
		} else if err := w.write(s.Spec); err != nil {
			return err
		}
	}
	return e.Save(ctx, cluster.DeployProgress{Planned: true, Written: true})
}

func (w *world) counts(_ string, from, to time.Time) cluster.RequestCounts {
	n := uint64(max(0, to.Sub(from).Minutes()) * float64(w.perMinute.Load()))
	c := cluster.RequestCounts{Requests: n, Failed: n * w.failingPercent.Load() / 100}
	if c.Served = n - c.Failed; w.slow.Load() {
		c.Slow = c.Served
	} else if w.lost.Load() {
		c.Served, c.Lost = 0, c.Served
	}
	return c
}

// CheckSite implements stacks.Sites.
func (w *world) CheckSite(context.Context, string) (gateways.Answer, error) {
	answer := gateways.Answer{URL: "https://shop.test/", Visit: feed.Visit{End: feed.VisitComplete, Status: int(w.status.Load())}}
	switch answer.Status {
	case refuses:
		answer.End = feed.VisitClosed
	case hangs:
		answer.End = feed.VisitUnanswered
	}

	return answer, nil
}

// LastGrade implements stacks.Sites.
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

// begin does what `stack deploy --prune` of 1.2 does, up to its last report. It returns the name of the revision.
func (w *world) begin(specs ...swarm.ServiceSpec) string {
	w.t.Helper()
	ctx, n := w.t.Context(), len(store.Configs.List(w.View()))+1
	name := cluster.RevisionName("shop", n)
	stored := deploy.Revision{Number: n, Stack: &compose.Stack{Name: "shop"}}
	for _, spec := range specs {
		stored.Stack.Services = append(stored.Stack.Services, compose.Service{Spec: spec})
	}
	data, err := json.Marshal(stored)
	w.must(nil, err)
	w.must(w.control.Configs.Create(ctx, swarm.ConfigSpec{Data: data, Annotations: swarm.Annotations{Name: name, Labels: map[string]string{
		cluster.LabelStack: "shop", labels.StackRevision: strconv.Itoa(n), labels.StackOutcome: labels.OutcomeUnfinished,
	}}}))
	r := cluster.DeployReport{Step: cluster.DeployBegin, Watch: specs[0].Labels[labels.UpdateWatch] != ""}
	for _, spec := range specs {
		r.Services = append(r.Services, spec.Name)
	}
	var pruned []string
	for _, s := range w.View().Services() {
		if !cluster.IsGateway(s.Spec) && !slices.Contains(r.Services, s.Spec.Name) {
			pruned = append(pruned, s.Spec.Name)
		}
	}
	r.Changed = slices.Concat(r.Services, pruned)
	w.must(w.stacks.Report(ctx, name, r, w.rights, cluster.Submitter{Rights: w.rights}))
	for _, s := range pruned {
		w.must(nil, w.control.Services.Remove(ctx, s))
	}
	for _, spec := range specs {
		w.must(nil, w.write(spec))
		s := *w.View().ServiceByName(spec.Name)
		s.Hook = nil // it has succeeded
		w.Write(store.Services.Update(&s))
		t := &cluster.Task{ID: w.NewID(), ServiceID: s.ID, SpecVersion: s.SpecVersion, Slot: 1, NodeID: "a", Desired: cluster.StateRunning,
			Networks: []cluster.Attachment{{NetworkID: "ingress", Addr: netip.AddrFrom4([4]byte{10, 0, 0, byte(w.View().Index())})}}}
		w.Write(store.CreateTask(t), store.SetStatus(t.ID, cluster.Status{State: cluster.StateRunning, At: time.Now(), Serving: true}))
	}
	return name
}

func (w *world) write(spec swarm.ServiceSpec) (err error) {
	if s := w.View().ServiceByName(spec.Name); s != nil {
		_, err = w.control.Services.Update(w.t.Context(), s.ID, s.Version, spec, control.ServiceOptions{})
	} else {
		_, err = w.control.Services.Create(w.t.Context(), spec, control.ServiceOptions{})
	}
	return err
}

// deploy deploys services, and waits for as long as a good deploy takes.
func (w *world) deploy(specs ...swarm.ServiceSpec) {
	w.t.Helper()
	w.must(w.stacks.Report(w.t.Context(), w.begin(specs...), cluster.DeployReport{Step: cluster.DeployApplied}, w.rights, cluster.Submitter{Rights: w.rights}))
	time.Sleep(2500 * time.Millisecond)
}

func (w *world) expect(revision int, outcome cluster.Outcome, reason string) cluster.StackStatus {
	w.t.Helper()
	all, err := w.stacks.List(w.t.Context(), w.rights)
	w.must(nil, err)
	if d := all[0].History[revision-1]; d.Outcome != outcome || !strings.Contains(d.Reason, reason) {
		w.t.Fatalf("revision %d is %s (%q), want %s (%q)", revision, d.Outcome, d.Reason, outcome, reason)
	}
	return all[0]
}

// runs checks the images of the stack's services.
func (w *world) runs(want ...string) {
	w.t.Helper()
	var got []string
	for _, s := range w.View().Services() {
		if !cluster.IsGateway(s.Spec) {
			got = append(got, s.Spec.TaskTemplate.ContainerSpec.Image)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		w.t.Errorf("the stack runs %v, want %v", got, want)
	}
}

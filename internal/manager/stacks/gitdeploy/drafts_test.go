package gitdeploy

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// proposer is the Raft of a world.
type proposer struct {
	calls.Raft
	w *world
}

func (p proposer) Propose(ctx context.Context, changes ...store.Change) error {
	return p.w.propose(ctx, changes...)
}

var (
	shopCall   = cluster.StackCall[none]{Stack: "shop"}
	shopSource = cluster.StackCall[skepapi.FollowRequest]{Stack: "shop", Body: skepapi.FollowRequest{
		FollowSpec: cluster.FollowSpec{URL: "https://gitea.test/shop"},
	}}
)

// simulateDraft is simulate with the stack shop as a draft whose commit has been read.
func simulateDraft(t *testing.T, test func(*world, *API)) {
	simulate(t, func(w *world) {
		api := &API{calls.New(w.Store, proposer{w: w}, nil), w.Loop}
		if _, err := api.draft(w.t.Context(), shopSource); !errdefs.IsConflict(err) {
			w.t.Errorf("a followed stack becomes a draft: %v", err)
		}
		w.must(api.unfollow(w.t.Context(), cluster.StackCall[bool]{Stack: "shop"}))
		w.must(api.draft(w.t.Context(), shopSource))
		w.expect("survey:a")
		test(w, api)
	})
}

func (w *world) must(_ any, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) storedSurvey() *cluster.Survey {
	return cmp.Or(w.source("shop").Survey, &cluster.Survey{})
}

func TestADraftIsReadAgainButNotDeployed(t *testing.T) {
	simulateDraft(t, func(w *world, api *API) {
		w.push("main=b")
		w.expect("survey:b")
		w.must(api.poll(w.t.Context(), shopCall))
		w.expect("survey:b")
		w.must(api.draft(w.t.Context(), shopSource))
		w.expect("survey:b")
		w.elect()
		w.push("down")
		w.expect("")
		w.reports(health.Repository, "")
		if got := w.storedSurvey(); got.Commit != "b" || w.source("shop").Err != "down" {
			t.Errorf("survey %+v of %+v", got, w.source("shop"))
		}
	})
}

func TestEachRequestForADeployEndsADraft(t *testing.T) {
	for name, end := range map[string]func(context.Context, *API) (any, error){
		"follow": func(ctx context.Context, a *API) (any, error) { return a.follow(ctx, shopSource) },
		"redeploy": func(ctx context.Context, a *API) (any, error) {
			return a.redeploy(ctx, cluster.StackCall[skepapi.RedeployRequest]{Stack: shopCall.Stack, Who: shopCall.Who})
		},
		"resume": func(ctx context.Context, a *API) (any, error) {
			return a.pause(ctx, cluster.StackCall[bool]{Stack: "shop"})
		},
		"commit": func(ctx context.Context, a *API) (any, error) {
			return a.deployCommit(ctx, cluster.StackCall[skepapi.CommitRequest]{Stack: "shop"})
		},
	} {
		simulateDraft(t, func(w *world, api *API) {
			w.push("main=b")
			w.expect("survey:b")
			w.must(end(w.t.Context(), api))
			if w.expect("b"); w.source("shop").Draft || w.source("shop").Survey != nil {
				t.Errorf("after %s: %+v", name, w.source("shop"))
			}
		})
	}
}

func TestAFailedSurveyIsNotRepeated(t *testing.T) {
	for commit, reason := range map[string]string{"killed": "out of memory", "bad": "failure", "stuck": "not read within"} {
		simulateDraft(t, func(w *world, _ *API) {
			w.push("main=" + commit)
			time.Sleep(time.Hour)
			w.expect("survey:" + commit)
			if got := w.storedSurvey(); got.Commit != commit || len(got.Obstacles) != 1 || !strings.Contains(got.Obstacles[0].Text, reason) {
				t.Errorf("%s: %+v", commit, got)
			}
		})
	}
}

func TestASurveyBeginsAgainWhenItsSettingsChange(t *testing.T) {
	simulateDraft(t, func(w *world, _ *API) {
		w.push("main=b")
		w.edit(w.t.Context(), "shop", func(_ store.View, s *cluster.Stack) []store.Change {
			s.Values.Backup = "@daily"
			return []store.Change{store.Stacks.Update(s)}
		})
		w.expect("survey:b survey:b")
	})
}

func TestOnlyAdminsSeeASurvey(t *testing.T) {
	simulateDraft(t, func(w *world, api *API) {
		for _, rights := range []*cluster.ClientRights{nil, {Role: cluster.RoleOperate, Stacks: []string{"shop"}}} {
			all, _ := api.list(w.t.Context(), cluster.StackCall[none]{Rights: rights})
			if f := all[0].Follow; !f.Draft || (f.Survey != nil) != (rights == nil) {
				t.Errorf("%+v gets %+v", rights, f)
			}
		}
	})
}

func TestADraftNeedsAStackWithoutServices(t *testing.T) {
	simulateDraft(t, func(w *world, api *API) {
		spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "shop_web", Labels: map[string]string{cluster.LabelStack: "shop"}}}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{}
		w.write(store.Services.Create(&cluster.Service{ID: "web", Spec: spec}))
		if _, err := api.draft(w.t.Context(), shopSource); !errdefs.IsConflict(err) {
			t.Errorf("with a service: %v", err)
		}
	})
}

func TestTheObstaclesOfARunAreLimitedTogether(t *testing.T) {
	got := cleanObstacles(slices.Repeat([]cluster.Obstacle{{Text: strings.Repeat("x", maxReason)}}, cluster.MaxObstacles))
	if len(got) == 0 || len(got)*maxReason > 20<<10 {
		t.Errorf("%d long obstacles are stored", len(got))
	}
}

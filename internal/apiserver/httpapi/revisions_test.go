package httpapi

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// revisedStack is a manager with the stack own, whose first revision has served and whose second has failed.
type revisedStack struct {
	*reader
	t *testing.T
}

func newRevisedStack(t *testing.T) revisedStack {
	s := revisedStack{newReader(nil, new([][]byte)), t}
	s.leads = true
	fill(t, s.reader)

	served := &cluster.Revision{Stack: own, Number: 1, ConfigID: "first", Phase: cluster.Served, Applied: true}
	failed := &cluster.Revision{
		Stack: own, Number: 2, ConfigID: "second", Phase: cluster.Failed, Applied: true,
		Failure: &cluster.Failure{Code: cluster.FailedStart, Detail: "it is unhealthy", Output: "hunter2"},
	}
	s.write(
		store.Stacks.Create(&cluster.Stack{Name: own, Oldest: 1, Revision: 2}), store.Revisions.Create(served), store.Revisions.Create(failed),
		store.Configs.Create(&cluster.Config{ID: "first", Spec: s.content(1, "web:1")}),
		store.Configs.Create(&cluster.Config{ID: "second", Spec: s.content(2, "web:2")}),
	)

	if _, err := s.api.Services.Create(t.Context(), ownWeb("web:2"), control.ServiceOptions{}); err != nil {
		t.Fatal(err)
	}

	return s
}

func ownWeb(image string) swarm.ServiceSpec {
	return swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: "own_web", Labels: stackLabel(own)},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: image}},
	}
}

func (s revisedStack) write(changes ...store.Change) {
	s.t.Helper()
	if err := s.Propose(s.t.Context(), changes...); err != nil {
		s.t.Fatal(err)
	}
}

func (s revisedStack) content(number int, image string) *swarm.ConfigSpec {
	content := revision.Content{Number: number, Stack: &compose.Stack{Name: own, Services: []compose.Service{{Spec: ownWeb(image)}}}}
	spec, err := content.Spec()
	if err != nil {
		s.t.Fatal(err)
	}

	return &spec
}

// send makes a request as the client with a name, which has a role in one stack.
func (s revisedStack) send(name string, role cluster.Role, stack, method, path string, body any) (int, string) {
	data, err := json.Marshal(body)
	if err != nil {
		s.t.Fatal(err)
	}

	r := httptest.NewRequest(method, path, strings.NewReader(string(data)))
	r.Header.Set("Content-Type", "application/json")
	id := &access.Identity{Name: name, ClientRights: cluster.ClientRights{Role: role, Stacks: []string{stack}}}

	return answer(s.t, s.server().Handler(), r, id)
}

func (s revisedStack) newest() *cluster.Revision { return store.History(s.store.View(), own).Newest() }

func TestAHistoryIsForItsStackAndItsOutputForTheRoleLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRevisedStack(t)

		for _, path := range []string{"/skep/stacks", "/skep/stacks/own/revisions", "/skep/stacks/own/revisions?from=2"} {
			for _, c := range []struct {
				role           cluster.Role
				stack          string
				detail, output bool
			}{{read, own, true, false}, {logs, own, true, true}, {operate, foreign, false, false}} {
				code, body := s.send("dev", c.role, c.stack, "GET", path, nil)
				if code != http.StatusOK || strings.Contains(body, "unhealthy") != c.detail || strings.Contains(body, "hunter2") != c.output {
					t.Errorf("%s as %s of %s: %d %s", path, c.role, c.stack, code, body)
				}
			}
		}
	})
}

func TestOnlyAnOperatorOfAStackSubmitsItsRevisions(t *testing.T) {
	for _, cause := range []cluster.Cause{cluster.ByHand, cluster.ByRollback, cluster.ByRestart} {
		synctest.Test(t, func(t *testing.T) {
			const path = "/skep/stacks/own/revisions"
			s := newRevisedStack(t)
			submission := skepapi.Submission{Cause: cause, Client: cluster.Submitter{Name: "somebody else"}}
			if cause == cluster.ByHand {
				submission.Content = s.content(3, "web:3")
			}

			for role, stack := range map[cluster.Role]string{logs: own, operate: foreign} {
				for _, submission.DryRun = range []bool{true, false} {
					code, body := s.send("dev", role, stack, "POST", path, submission)
					if code/100 != 4 || strings.Contains(body, "own_web") || s.newest().Number != 2 {
						t.Errorf("%s as %s of %s: %d %s", cause, role, stack, code, body)
					}
				}
			}

			code, body := s.send("dev", operate, own, "POST", path, submission)
			if code != http.StatusOK || strings.Contains(body, `"Order"`) {
				t.Fatalf("%s: %d %s", cause, code, body)
			}
			if r := s.newest(); r.Number != 3 || r.Who != "dev" || r.Order.Client.Name != "dev" || r.Order.Client.Rights.HasStack(foreign) {
				t.Errorf("%s: %+v with %+v", cause, r, r.Order)
			}
		})
	}
}

func TestWithoutASealAnOperatorAcceptsOnlyItsOwnRisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRevisedStack(t)
		record := *store.Stacks.Get(s.store.View(), own)
		record.Revision = 3
		s.write(store.Stacks.Update(&record), store.Revisions.Create(&cluster.Revision{
			Stack: own, Number: 3, Phase: cluster.Blocked, Blocked: []cluster.Risk{{Code: cluster.DataSwapped}},
			Order: &cluster.Order{Client: cluster.Submitter{Name: "dev"}},
		}))

		for _, c := range []struct {
			name  string
			role  cluster.Role
			stack string
			want  int
		}{
			{"dev", logs, own, http.StatusForbidden}, {"dev", operate, foreign, http.StatusNotFound},
			{"colleague", operate, own, http.StatusForbidden}, {"dev", operate, own, http.StatusOK},
		} {
			code, body := s.send(c.name, c.role, c.stack, "POST", "/skep/stacks/own/accept", nil)
			if code != c.want || (s.newest().Phase == cluster.Blocked) == (c.want == http.StatusOK) {
				t.Errorf("%+v: %d %s", c, code, body)
			}
		}
	})
}

package access

import (
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/statustext"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

func TestUnknownTypesAreRefusedInBothDirections(t *testing.T) {
	type unknown struct{ Password string }
	limited := &Identity{Name: "ci", ClientRights: cluster.ClientRights{Role: operate}}
	for id, refused := range map[*Identity]bool{nil: false, limited: true} {
		r := new(Guard).Begin(id, "POST /new")
		if err := r.Permit(httptest.NewRequest("POST", "/new", nil), &unknown{}); errdefs.IsPermissionDenied(err) != refused {
			t.Errorf("a body of %v: %v", id, err)
		}
		if got, err := Show(t.Context(), r, unknown{"x"}); errdefs.IsPermissionDenied(err) != refused || (got.Password == "") != refused {
			t.Errorf("an answer for %v: %v, %v", id, got, err)
		}
	}
}

func TestRevisionsGetTheRightsThatBothHave(t *testing.T) {
	rights := func(role cluster.Role, stacks []string, paths ...string) cluster.ClientRights {
		return cluster.ClientRights{Role: role, Stacks: stacks, HostPaths: paths}
	}
	shop, both := []string{"shop"}, []string{"shop", "bank"}
	for _, c := range []struct{ client, author, want cluster.ClientRights }{
		{rights(admin, nil), rights(operate, shop, "/a"), rights(operate, shop, "/a")},
		{rights(operate, nil), rights(operate, shop, "/a"), rights(operate, shop)},
		{rights(operate, shop, "/a", "/b"), rights(operate, both, "/b"), rights(operate, shop, "/b")},
		{rights(operate, shop, "/a"), rights(admin, both), rights(operate, shop, "/a")},
		{rights(admin, shop), rights(operate, nil, "/a"), rights(operate, shop, "/a")},
		{rights(operate, shop), cluster.ClientRights{Role: operate, Labels: []string{"a=b"}}, cluster.ClientRights{}}, // refused
	} {
		got, err := (&Identity{Name: "client", ClientRights: c.client}).intersect(&cluster.Author{Name: "author", ClientRights: c.author})
		if (err != nil) != (c.want.Role == "") || err == nil && !got.Equal(c.want) {
			t.Errorf("%v and %v: %v, %v", c.client, c.author, got, err)
		}
	}
}

func TestListsLeaveOutTheVolumesOfALongerStack(t *testing.T) {
	g := &Guard{Swarm: func() (Swarm, error) { return Swarm{Stacks: func() []string { return []string{"shop_prod"} }}, nil }}
	r := g.Begin(&Identity{Name: "shop", ClientRights: cluster.ClientRights{Role: operate, Stacks: []string{"shop"}}}, "GET /skep/volumes")
	got, err := Show(t.Context(), r, []skepapi.NodeVolume{{Name: "shop_prod_data"}, {Name: "shop_db_data"}})
	if err != nil || len(got) != 1 || got[0].Name != "shop_db_data" {
		t.Errorf("the client of shop sees %v, %v", got, err)
	}
}

func TestBackupsDoNotNameTheServicesOfOthers(t *testing.T) {
	shop := map[string]string{cluster.LabelStack: "shop"}
	g := &Guard{Swarm: func() (Swarm, error) { return Swarm{}, nil }}
	r := g.Begin(&Identity{Name: "shop", ClientRights: cluster.ClientRights{Role: operate, Stacks: []string{"shop"}}}, "GET /skep/backups")
	r.services = []swarm.Service{{Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "shop_new", Labels: shop}}}}
	for owner, want := range map[string]string{"shop_db": "shop_db", "shop_new": "shop_new", "shop_prod_db": ""} {
		got, err := Show(t.Context(), r, []cluster.Backup{{Service: "shop_db", Owner: owner, Labels: shop}})
		if err != nil || len(got) != 1 || got[0].Owner != want {
			t.Errorf("with the owner %s: %+v, %v", owner, got, err)
		}
	}
}

func TestTheOutputOfAHealthCheckCountsAsALog(t *testing.T) {
	task := swarm.Task{Status: swarm.TaskStatus{Err: "unhealthy" + statustext.LastCheck + "wrong password x"}}
	for role, want := range map[cluster.Role]string{cluster.RoleRead: "unhealthy", logs: task.Status.Err} {
		r := new(Guard).Begin(&Identity{Name: "ci", ClientRights: cluster.ClientRights{Role: role}}, "GET /tasks/{id}")
		if got, err := Show(t.Context(), r, task); err != nil || got.Status.Err != want {
			t.Errorf("role %s: %q, %v", role, got.Status.Err, err)
		}
	}
}

func TestReadersDoNotSeeTheOptionsOfALogPlugin(t *testing.T) {
	driver := &swarm.Driver{Options: map[string]string{"loki-url": "https://u:hunter2@h", "max-size": "7m"}}
	task := swarm.TaskSpec{LogDriver: driver}
	defaults := swarm.ClusterInfo{Spec: swarm.Spec{TaskDefaults: swarm.TaskDefaults{LogDriver: driver}}}
	for _, answer := range []any{
		swarm.Service{Spec: swarm.ServiceSpec{TaskTemplate: task}, PreviousSpec: &swarm.ServiceSpec{TaskTemplate: task}},
		[]swarm.Task{{Spec: task}}, swarm.Swarm{ClusterInfo: defaults}, system.Info{Swarm: swarm.Info{Cluster: &defaults}},
		container.InspectResponse{HostConfig: &container.HostConfig{LogConfig: container.LogConfig{Config: driver.Options}}},
	} {
		for _, role := range []cluster.Role{read, logs, operate} { // operate is last, to show that the original is unchanged
			shown, err := Show(t.Context(), new(Guard).Begin(&Identity{ClientRights: cluster.ClientRights{Role: role}}, ""), answer)
			text, _ := json.Marshal(shown)
			if err != nil || strings.Contains(string(text), "hunter2") != (role == operate) || !strings.Contains(string(text), "7m") {
				t.Errorf("%s sees %s, %v", role, text, err)
			}
		}
	}
}

func TestTheProblemsOfNodesDoNotNameOtherStacks(t *testing.T) {
	g := &Guard{Swarm: func() (Swarm, error) { return Swarm{}, nil }}
	r := g.Begin(&Identity{Name: "shop", ClientRights: cluster.ClientRights{Role: operate, Stacks: []string{"shop"}}}, "GET /skep/problems")
	describe := func(kind health.Kind, about, name, node string) skepapi.ProblemStatus {
		p := problems.Describe(health.Condition{Kind: kind, About: about, Detail: "bank_web"}, name)
		p.NodeID = node
		return p
	}
	all := []skepapi.ProblemStatus{
		describe(health.PortTaken, "bank 1", "w1", "n1"), describe(health.PortTaken, "bank 2", "w1", "n1"),
		describe(health.SubnetOverlap, "bank_net", "w1", "n1"), describe(health.Gateway, "w1", "w1", "n1"),
		describe(health.Path, "bank_net", "bank_net", ""), {Problem: cluster.Problem{Stack: "shop", Reason: "own"}},
	}
	all[5].Cause = all[1].Key()
	got, err := Show(t.Context(), r, all)
	text, _ := json.Marshal(got)
	if err != nil || len(got) != 5 || strings.Contains(string(text), "bank") || got[0].Title != all[0].Title ||
		got[4].Reason != "own" || got[4].Cause != got[0].Key() {
		t.Errorf("the client of shop sees %s, %v", text, err)
	}
}

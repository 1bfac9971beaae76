package control

import (
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/skepapi"
)

// TestUsageComesFromTheLeader checks that every manager answers with the leader's data, and accepts names.
func TestUsageComesFromTheLeader(t *testing.T) {
	s := newSwarm(t)
	var asked skepapi.UsageQuery
	s.apis["m1"].Usage.Source = func(q skepapi.UsageQuery) (skepapi.Usage, error) {
		asked = q
		return skepapi.Usage{Step: 10, Tasks: []skepapi.TaskUsage{{ID: "t1", Measured: skepapi.Measured{CPU: skepapi.Series{0.5}}}}}, nil
	}
	web, err := s.apis["m1"].Services.Create(t.Context(), webSpec("web"), ServiceOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range []string{"m1", "m2"} {
		u, err := s.apis[m].Usage.Get(t.Context(), skepapi.UsageQuery{Services: []string{"web"}, Nodes: []string{"manager1"}, Tasks: []string{"deleted"}})
		if err != nil || u.Step != 10 || len(u.Tasks) != 1 || u.Tasks[0].CPU[0] != 0.5 {
			t.Errorf("%s: %+v, %v", m, u, err)
		}
		if d := cmp.Diff(skepapi.UsageQuery{Services: []string{web.ID}, Nodes: []string{"m1"}, Tasks: []string{"deleted"}}, asked); d != "" {
			t.Error(d)
		}
		if _, err := s.apis[m].Usage.Get(t.Context(), skepapi.UsageQuery{Services: []string{"unknown"}}); !errdefs.IsNotFound(err) {
			t.Errorf("%s: an unknown service: %v", m, err)
		}
	}
}

package store

import (
	"bytes"
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestSharingServicesFollowEverySpec(t *testing.T) {
	l := newLog(t)
	weighted := serviceSpec("canary", "a")
	weighted.Labels = map[string]string{labels.Weight: "web=10"}
	l.do(Services.Create(service("s1", "web", "a")), Services.Create(service("s2", "canary", "a")))
	check := func(when string, want bool) {
		t.Helper()
		var snapshot bytes.Buffer
		restored := New()
		if err := l.Snapshot(&snapshot); err != nil {
			t.Fatal(err)
		}
		if err := restored.Restore(&snapshot); err != nil {
			t.Fatal(err)
		}
		for source, v := range map[string]View{"log": l.View(), "snapshot": restored.View(), "fork": l.Fork().View()} {
			got := v.SharingServices()
			if want && !slices.Equal(got, []*cluster.Service{v.Service("s2")}) || !want && len(got) > 0 {
				t.Errorf("%s, from the %s: got %v, want the canary: %t", when, source, got, want)
			}
		}
	}
	for _, step := range []struct {
		when   string
		change func(*cluster.Service)
		want   bool
	}{
		{"a spec with a weight waits for its hook", func(s *cluster.Service) { s.Hook = &cluster.Hook{Next: weighted} }, true},
		{"the hook has failed", func(s *cluster.Service) { s.Hook = nil }, false},
		{"the spec has a weight", func(s *cluster.Service) { s.Spec = weighted }, true},
		{"the previous spec has one", func(s *cluster.Service) { s.Previous, s.Spec = s.Spec, serviceSpec("canary", "b") }, true},
	} {
		s := *l.View().Service("s2")
		step.change(&s)
		l.do(Services.Update(&s))
		check(step.when, step.want)
	}
	l.do(Services.Delete(l.View().Service("s2")))
	check("the service is removed", false)
}

package store

import (
	"bytes"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// withRebalance returns a copy of a service with a new spec that has a value of skep.rebalance.
func withRebalance(s *cluster.Service, image, value string) *cluster.Service {
	c := *s
	c.Previous, c.Spec = s.Spec, serviceSpec(s.Spec.Name, image)
	c.Spec.Labels = map[string]string{labels.Rebalance: value}
	return &c
}

func TestLabelsAreParsedOnceForEachVersion(t *testing.T) {
	l := newLog(t)
	l.do(Services.Create(withRebalance(service("s1", "web", "a"), "a", "1")))
	first := l.View().Service("s1")
	l.do(CreateTask(task("t1", "s1", first.SpecVersion, 1)))
	l.do(Services.Update(withRebalance(first, "b", "1")))
	if l.View().Service("s1").Options() != first.Options() {
		t.Error("a new spec with the same labels has options of its own")
	}
	l.do(Services.Update(withRebalance(l.View().Service("s1"), "c", "2")))

	var snapshot bytes.Buffer
	if err := l.Snapshot(&snapshot); err != nil {
		t.Fatal(err)
	}
	other := New()
	if err := other.Restore(&snapshot); err != nil {
		t.Fatal(err)
	}
	for source, v := range map[string]View{"log": l.View(), "snapshot": other.View()} {
		s := v.Service("s1")
		if o := s.Options(); o.Rebalance != 2 || o != v.SpecOf("s1", s.SpecVersion).Options() {
			t.Errorf("%s: the service has %d, want 2 in the options that its current version has", source, o.Rebalance)
		}
		old := v.SpecOf("s1", first.SpecVersion)
		if o := old.Options(); o.Rebalance != 1 || o != old.Options() {
			t.Errorf("%s: the version of the task has %d, want 1 in options that are kept", source, o.Rebalance)
		}
	}
}

func TestACopyWithAnotherSpecHasItsOptions(t *testing.T) {
	l := newLog(t)
	l.do(Services.Create(withRebalance(service("s1", "web", "a"), "a", "1")))
	s := l.View().Service("s1")
	c := withRebalance(s, "a", "2")
	version := *l.View().SpecOf("s1", s.SpecVersion)
	version.Spec = c.Spec
	for what, o := range map[string]*labels.Options{"service": c.Options(), "version": version.Options(), "spec": s.OptionsOf(c.Spec)} {
		if o.Rebalance != 2 {
			t.Errorf("%s: got %d, want 2", what, o.Rebalance)
		}
	}
}

func TestServicesWithoutOptionsShareThem(t *testing.T) {
	l := newLog(t)
	web := service("s1", "web", "a")
	web.Spec.Labels = map[string]string{"app": "shop"}
	l.do(Services.Create(web), Services.Create(service("s2", "db", "a")))
	if l.View().Service("s1").Options() != l.View().Service("s2").Options() {
		t.Error("each service has empty options of its own")
	}
}

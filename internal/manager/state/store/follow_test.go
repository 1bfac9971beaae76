package store

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// TestFollow: followers get logged changes once and in order, but neither refused changes nor
// observed state.
func TestFollow(t *testing.T) {
	l := newLog(t)
	l.do(Nodes.Create(&cluster.Node{ID: "n1", Spec: &swarm.NodeSpec{}, Status: cluster.NodeStatus{State: swarm.NodeStateReady}}))
	var got []string
	name := func(t *Summary) string {
		if t == nil {
			return "-"
		}
		return t.Facts["image"] + t.Facts["state"]
	}
	stop := l.Follow(Follower{
		Whole: func(old, now View) { got = append(got, "whole") },
		Steps: func(steps []Step) {
			for _, s := range steps {
				got = append(got, name(s.Was)+" > "+name(s.Is))
			}
		},
	})
	l.do(Services.Create(service("s1", "web", "a:1")))
	if l.try(Services.Create(service("s2", "other", "b:1")), Services.Create(service("s3", "web", "c:1"))) == nil {
		t.Fatal("a second service with the same name was accepted")
	}
	s := *l.View().Service("s1")
	s.Spec = serviceSpec("web", "a:2")
	l.do(Services.Update(&s))
	l.ObserveNode("n1", cluster.NodeStatus{State: swarm.NodeStateUnknown})
	n := *l.View().Node("n1")
	n.Status = cluster.NodeStatus{State: swarm.NodeStateDown}
	l.do(Nodes.Update(&n))
	l.do(Services.Delete(l.View().Service("s1")))
	stop()
	l.do(Nodes.Delete(l.View().Node("n1")))
	want := []string{"whole", "- > a:1", "a:1 > a:2", "ready > down", "a:2 > -"}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

package labels

import (
	"slices"
	"strings"
	"testing"
)

func TestMisspeltLabelsAreRefusedWithTheNearest(t *testing.T) {
	for _, c := range []struct {
		on    Noun
		label string
		want  string // "": it is accepted
	}{
		{Task, "skep.privilged", "the nearest is skep.privileged"},
		{Task, "skep.privileged", ""},
		{Service, "skep.fense", "the nearest is skep.fence"},
		{Service, "skep.publish.adress", "the nearest is skep.publish.address"},
		{Service, "skep.Fence", "the nearest is skep.fence"},
		{Service, "skep.labels.templates", "skep.labels.templates is a label of the container (--container-label), not of the service"},
		{Task, "skep.fence", "skep.fence is a label of the service (--label), not of the container"},
		{Secret, "skep.registri", "the nearest is skep.registry"},
		{Config, "skep.registry", "a label of a secret, not of a config"},
		{Engine, "skep.alow", "the nearest is skep.allow"},
		{Node, "skep.rebalanse", "the nearest is skep.rebalance, a label of the service (--label)"},
		{Node, "skep.fence", "skep.fence is a label of the service (--label), not of a node"},
		{Network, "skep.underlay", "a label of the swarm, not of a network"},
		{Swarm, "skep.underly", "the nearest is skep.underlay"},
		{Container, "skep.restart.unhealty", "the nearest is skep.restart.unhealthy"},
		{Container, "skep.privileged", ""}, // from a task's container that is recreated
		{Task, "skep.env.templates", ""},   // of an image
		{Service, "com.example.skep.x", ""},
		{Service, "skeptic", ""},
	} {
		err := Check(c.on, map[string]string{c.label: "x"}, nil)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s on %s: got %v, want %q", c.label, c.on, err, c.want)
		}
		if err := Check(c.on, map[string]string{c.label: "x"}, map[string]string{c.label: "x"}); err != nil {
			t.Errorf("%s stays on %s: %v", c.label, c.on, err)
		}
	}
}

func TestDissimilarLabelGetsNoSuggestion(t *testing.T) {
	if err := Check(Service, map[string]string{"skep.colour": "red"}, nil); err == nil || strings.Contains(err.Error(), "nearest") {
		t.Errorf("got %v", err)
	}
}

func TestEveryLabelIsInTheList(t *testing.T) {
	all := All()
	if !slices.IsSortedFunc(all, func(a, b Label) int { return strings.Compare(a.Name, b.Name) }) {
		t.Error("the list is not sorted by name")
	}
	for _, l := range all {
		for _, on := range l.On {
			if err := Check(on, map[string]string{l.Name: l.Example}, nil); err != nil {
				t.Errorf("%s: %v", l.Name, err)
			}
		}
	}
}

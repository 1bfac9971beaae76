package references

import (
	"maps"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestOnlyMasksThatFitAreSeparated(t *testing.T) {
	masks := Masks{"command.0": "--url=${USER}:${PASSWORD}@${HOME}", "command.1": "--was=${CHANGED}"}
	spec := swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Labels: map[string]string{labels.StackReferences: masks.Label()}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Args: []string{"--url=ann:a.*\nb@${HOME}", "--by-hand"}}},
	}

	masked, values := Separate(spec)
	if got := masked.TaskTemplate.ContainerSpec.Args; !slices.Equal(got, []string{masks["command.0"], "--by-hand"}) {
		t.Errorf("the command is %q", got)
	}
	if want := map[string]string{"USER": "ann", "PASSWORD": "a.*\nb"}; !maps.Equal(values, want) {
		t.Errorf("the values are %q", values)
	}
}

package stack

import (
	"testing"

	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestPrivateMiddlewaresAreNoChange(t *testing.T) {
	const file = "services:\n  web:\n    image: busybox\n"
	for value, want := range map[string]deploy.Verb{"private:app": deploy.Keep, "shared": deploy.Update} {
		s := newSwarmed()
		s.deploy(t, file, false)
		s.Services[0].Spec.Labels[labels.Middlewares] = value
		for _, step := range s.deploy(t, file, false).Steps {
			if step.Kind == deploy.KindService && step.Verb != want {
				t.Errorf("with %s the plan is to %v the service", value, step.Verb)
			}
		}
	}
}

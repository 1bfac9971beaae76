package servicecmd

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestHostNamesAreComparedInTheirCanonicalForm(t *testing.T) {
	var s swarm.ServiceSpec
	if err := setHostNames(&s, []string{"München.test"}, nil); err != nil || s.Labels[labels.HTTPHost] != "xn--mnchen-3ya.test" {
		t.Errorf("labels %v, error %v", s.Labels, err)
	}
	if err := setHostNames(&s, nil, []string{"muenchen.test"}); err == nil {
		t.Error("a name that the service does not have was removed without an error")
	}
	if err := setHostNames(&s, nil, []string{"münchen.test"}); err != nil || len(s.Labels) > 0 {
		t.Errorf("after the removal: labels %v, error %v", s.Labels, err)
	}
}

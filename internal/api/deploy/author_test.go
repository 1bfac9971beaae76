package deploy

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
)

func TestARevisionIsSharedOnlyWithTheOwnersOfAllItContains(t *testing.T) {
	team := map[string]string{"team": ""}
	services := func(of map[string]string) []compose.Service {
		return []compose.Service{{Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Labels: of}}}}
	}
	for name, c := range map[string]struct {
		stack  compose.Stack
		shared bool
	}{
		"all have the label": {compose.Stack{Services: services(team), Configs: []compose.Payload{{Labels: team}}}, true},
		"a service lacks it": {compose.Stack{Services: services(nil)}, false},
		"a config lacks it":  {compose.Stack{Services: services(team), Configs: []compose.Payload{{}}}, false},
		"no services":        {compose.Stack{}, false},
	} {
		if got := sharedLabels(Revision{Labels: team}, &c.stack); (len(got) > 0) != c.shared {
			t.Errorf("%s: the next revision has the labels %v", name, got)
		}
	}
}

package access

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestARefusedRouteAdvisesAtMostTheNextRoleInTheSameStack(t *testing.T) {
	for pattern := range advice {
		if _, found := rights[pattern]; !found {
			t.Errorf("there is advice for %s, which is no route", pattern)
		}
	}
	g := &Guard{Seals: func() cluster.Seals { return cluster.Seals{"shop": {}} }, Swarm: func() (Swarm, error) { return Swarm{}, nil }}
	for pattern, need := range rights {
		for _, stack := range []string{"shop", "bank"} {
			id := &Identity{Name: "ci", ClientRights: cluster.ClientRights{Role: read, Stacks: []string{stack}}}
			err := g.Begin(id, pattern).Authorize(httptest.NewRequest("GET", "/", nil))
			if err == nil {
				continue
			}
			helps := need.On != Whole && need.Role != admin && (need.Sealed || stack == "bank")
			if strings.Contains(err.Error(), "access update") != helps || strings.Contains(err.Error(), "access create") {
				t.Errorf("%s for %s: %v", pattern, stack, err)
			}
		}
	}
}

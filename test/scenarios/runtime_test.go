package scenarios

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/skep-dev/skep/internal/node/agent/agenttest"
	"github.com/skep-dev/skep/internal/sim/machines"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestSimulatedContainersBehaveLikeRealOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim := machines.New(t)
		f := fleet.Simulate(t, sim, sim.Root)
		f.Skep("machine", "create", "m1")
		agenttest.Conform(t, sim.Runtime("m1"), "waiter", func(id string, code int) {
			f.Do("m1", "exec "+id+" sh -c", fmt.Sprintf("echo %d >/exit", code))
		})
	})
}

// Package scenarios types commands at simulated machines. The commands and the swarm are real, and run in this process on
// a fake clock. docs/internals/testing.md says what the machines can do.
package scenarios

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-dev/skep/internal/limit/workfactor"
	"github.com/skep-dev/skep/internal/sim/machines"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestMain(m *testing.M) {
	machines.PrepareSignals()
	workfactor.LowerForTests()
	m.Run()
}

// play runs a scenario on new machines. A bubble has no subtests, so each subtest calls play itself.
func play(t *testing.T, names string, scenario func(*testing.T, *fleet.Fleet)) {
	synctest.Test(t, func(t *testing.T) {
		sim := machines.New(t)
		f := fleet.Simulate(t, sim, sim.Root)
		f.Skep("machine", strings.Fields("create "+names)...)
		scenario(t, f)
	})
}

// inSwarm is like play, with the machines in a swarm. Those whose names begin with m are its managers.
func inSwarm(t *testing.T, names string, scenario func(*testing.T, *fleet.Fleet)) {
	play(t, names, func(t *testing.T, f *fleet.Fleet) {
		byRole := map[bool][]string{}
		for _, name := range strings.Fields(names) {
			byRole[name[0] == 'm'] = append(byRole[name[0] == 'm'], name)
		}
		f.Swarm(byRole[true], byRole[false])
		scenario(t, f)
	})
}

// contains checks that a text has all the parts.
func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("want %q in:\n%s", part, text)
		}
	}
}

//go:build root

package builds

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestRegistryFollowsItsHost lets the registry's host leave the swarm and join again, with and without the removal of
// its former node.
func TestRegistryFollowsItsHost(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "m2")
	f.Swarm([]string{"m1", "m2"}, nil)
	f.Do("m2", "registry enable --port 5001")
	f.Do("m2", "tag skep/whoami localhost:5001/app")
	f.Do("m2", "push localhost:5001/app")
	ca := f.Do("m1", "registry ca")
	rejoin := func() (former string) {
		t.Helper()
		former = f.Do("m2", "info --format {{.Swarm.NodeID}}")
		f.Do("m2", "swarm leave --force")
		f.Do("m2", "swarm join --advertise-addr eth0 --token "+f.Do("m1", "swarm join-token -q manager")+" "+f.IP("m1")+":2377")
		f.Eventually("m2 is back", func() string {
			return fleet.Wants(2, strings.Count(f.Try("m1", "node ls --format {{.Status}}").Out, "Ready"), "nodes that are ready")
		})
		return former
	}
	follows := func() {
		t.Helper()
		for _, m := range []string{"m1", "m2"} {
			f.Refused(1, "host m2, which has its images, has joined again", m, "registry status")
		}
		f.Refused(1, "on m2: skep registry enable", "m1", "registry enable")
		f.Do("m2", "registry enable")
		f.Eventually("the image is still there", func() string { return f.Try("m1", "pull localhost:5001/app").Err })
		if f.Do("m1", "registry ca") != ca {
			t.Error("the registry has another CA, which ends all logins")
		}
	}
	rejoin()
	follows()
	f.Do("m1", "node rm "+rejoin())
	follows()

	rejoin()
	f.Do("m2", "registry rm")
	if out := f.Do("m2", "volume ls -q"); strings.Contains(out, "skep-registry") {
		t.Errorf("volumes are left: %s", out)
	}
}

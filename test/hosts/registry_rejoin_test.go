package hosts

import (
	"strings"
	"testing"
)

// TestRegistryFollowsItsHost lets the registry's host leave the swarm and join again, with and without the removal of
// its former node.
func TestRegistryFollowsItsHost(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "m2")
	f.swarm([]string{"m1", "m2"}, nil)
	f.do("m2", "registry start --port 5001")
	f.do("m2", "tag skep/whoami localhost:5001/app")
	f.do("m2", "push localhost:5001/app")
	ca := f.do("m1", "registry ca")
	rejoin := func() (former string) {
		t.Helper()
		former = f.do("m2", "info --format {{.Swarm.NodeID}}")
		f.do("m2", "swarm leave --force")
		f.do("m2", "swarm join --advertise-addr eth0 --token "+f.do("m1", "swarm join-token -q manager")+" "+f.ip("m1")+":2377")
		f.eventually("m2 is back", func() string {
			return wants(2, strings.Count(f.try("m1", "node ls --format {{.Status}}").out, "Ready"), "nodes that are ready")
		})
		return former
	}
	follows := func() {
		t.Helper()
		for _, m := range []string{"m1", "m2"} {
			f.refused(1, "host m2, which has its images, has joined again", m, "registry status")
		}
		f.refused(1, "on m2: skep registry start", "m1", "registry start")
		f.do("m2", "registry start")
		f.eventually("the image is still there", func() string { return f.try("m1", "pull localhost:5001/app").err })
		if f.do("m1", "registry ca") != ca {
			t.Error("the registry has another CA, which ends all logins")
		}
	}
	rejoin()
	follows()
	f.do("m1", "node rm "+rejoin())
	follows()

	rejoin()
	f.do("m2", "registry rm")
	if out := f.do("m2", "volume ls -q"); strings.Contains(out, "skep-registry") {
		t.Errorf("volumes are left: %s", out)
	}
}

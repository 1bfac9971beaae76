//go:build root

package gitdeploys

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

const expiring = `
services:
  db:
    image: skep/whoami
    volumes: ["data:/data", "shared:/shared"]
volumes:
  data:
  shared: {name: shared}
`

func TestAnExpiredStackGoesWithItsOwnVolumes(t *testing.T) {
	fleet.Parallel(t)
	s := &site{Fleet: fleet.New(t, "m1"), manager: "m1"}
	s.Swarm([]string{"m1"}, nil)
	deploy := "stack deploy --resolve-image never -c " + s.File(expiring)
	s.do(deploy + " live")
	s.Refused(1, "only a new stack", "m1", deploy+" --expires 1s live")
	s.Prints("m1", "volume ls --nodes", "live_data")
	s.Refused(1, "--yes", "m1", "stack follow --pushers-are-admins live git://127.0.0.1:1/other")
	s.do("stack rm live")
	s.Refused(1, "only a new stack", "m1", deploy+" --expires 1s live")

	s.Says("will be removed", "m1", deploy+" --expires 3d trial")
	s.Says("--expires never", "m1", deploy+" trial")
	s.Prints("m1", "volume ls --nodes", "trial_data")
	if err := s.Call("m1", "POST", "/skep/stacks/trial/expiry", map[string]int{"After": 1e9}, nil); err != nil {
		t.Fatal(err)
	}
	s.lacks("volume ls", "trial")
	s.lacks("service ls", "trial")
	s.OutputIs("live_data\nshared", "m1", "volume ls -q")
}

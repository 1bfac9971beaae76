package scenarios

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// cloneData replaces one machine's data root with a copy of another's. Both must be stopped.
func cloneData(f *fleet.Fleet, from, to string) {
	f.T.Helper()
	if err := os.RemoveAll(f.DataRoot(to)); err != nil {
		f.T.Fatal(err)
	}
	if err := os.CopyFS(f.DataRoot(to), os.DirFS(f.DataRoot(from))); err != nil {
		f.T.Fatal(err)
	}
}

// managersAt waits until want managers are reachable and the manager id has the address of machine at.
func managersAt(f *fleet.Fleet, via string, want int, id, at string) {
	f.T.Helper()
	f.Eventually(fmt.Sprintf("%d managers are reachable, one of them at %s", want, at), func() string {
		var nodes []swarm.Node
		if err := f.Call(via, "GET", "/nodes", nil, &nodes); err != nil {
			return err.Error()
		}
		up, there := 0, ""
		for _, n := range nodes {
			if n.ManagerStatus != nil && n.ManagerStatus.Reachability == swarm.ReachabilityReachable && n.Status.State == swarm.NodeStateReady {
				up++
			}
			if n.ID == id && n.ManagerStatus != nil {
				there = n.ManagerStatus.Addr
			}
		}
		if up != want || there != f.IP(at)+":2377" {
			return fmt.Sprintf("%d are, and that one is at %q", up, there)
		}
		return ""
	})
}

// TestClonedHosts checks that clones of a worker and of a manager are refused while the original
// runs, and can join as new nodes. The clone of a stopped manager replaces it, and the original can
// replace the clone in turn. The swarm then survives the loss of another manager.
func TestClonedHosts(t *testing.T) {
	play(t, "m1 m2 m3 w1 copy", func(t *testing.T, f *fleet.Fleet) {
		f.Swarm([]string{"m1", "m2", "m3"}, []string{"w1"})
		f.Do("m1", "service create --detach --name web --mode global skep/whoami")
		f.Running("m1", "web", 4)

		f.Skep("machine", "stop", "w1", "copy")
		cloneData(f, "w1", "copy")
		f.Skep("machine", "start", "w1") // whichever comes first keeps the identity
		f.Eventually("w1 is back", func() string {
			if state := f.Do("m1", "node inspect --format {{.Status.State}} w1"); state != "ready" {
				return state
			}
			return ""
		})
		f.Skep("machine", "start", "copy")
		await.DuplicateRefused(f, "copy")
		f.Running("m1", "web", 4)
		if r := f.Try("m1", "node ls"); !strings.Contains(r.Err, "WARNING: node w1: another host, at "+f.IP("copy")) {
			t.Errorf("node ls at a manager says:\n%s%s", r.Out, r.Err)
		}
		f.Do("copy", "swarm leave --force")
		f.Do("copy", "swarm join --advertise-addr eth0 --token "+f.Do("m1", "swarm join-token -q worker")+" "+f.IP("m1")+":2377")
		f.Running("m1", "web", 5)
		f.Do("copy", "swarm leave")

		id := f.Do("m3", "info --format {{.Swarm.NodeID}}")
		f.Skep("machine", "stop", "m3", "copy")
		cloneData(f, "m3", "copy")
		f.Skep("machine", "start", "copy")
		managersAt(f, "m1", 3, id, "copy")
		f.Skep("machine", "stop", "copy")
		f.Skep("machine", "start", "m3")
		managersAt(f, "m1", 3, id, "m3")
		f.Skep("machine", "start", "copy")
		await.DuplicateRefused(f, "copy")
		managersAt(f, "m1", 3, id, "m3")

		f.Skep("machine", "kill", "m2")
		f.Eventually("two of three managers take writes", func() string { return f.Try("m1", "network create -d overlay later").Err })
		f.Prints("m3", "doctor", "2 of 3 managers answer")
	})
}

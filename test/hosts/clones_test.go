package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
)

// cloneData replaces one machine's data root with a copy of another's. Both must be stopped.
func (f *fleet) cloneData(from, to string) {
	f.t.Helper()
	if err := os.RemoveAll(f.data(to)); err != nil {
		f.t.Fatal(err)
	}
	if out, err := exec.Command("cp", "-a", f.data(from), f.data(to)).CombinedOutput(); err != nil {
		f.t.Fatalf("%v: %s", err, out)
	}
}

// waitDuplicateRefused waits until a host reports that another host uses its identity, and runs no task.
func (f *fleet) waitDuplicateRefused(machine string) {
	f.t.Helper()
	f.eventually(machine+" is refused", func() string {
		var i system.Info
		if err := f.call(machine, "GET", "/info", nil, &i); err != nil || i.Swarm.LocalNodeState != swarm.LocalNodeStateError ||
			!strings.Contains(i.Swarm.Error, "runs with the identity of this node") {
			return fmt.Sprintf("%s %q, %v", i.Swarm.LocalNodeState, i.Swarm.Error, err)
		}
		return f.do(machine, "ps -q")
	})
	f.refused(1, "swarm leave --force", machine, "node ls")
	if r := f.try(machine, "doctor"); !strings.Contains(r.out+r.err, "runs on two hosts") {
		f.t.Errorf("doctor on %s says:\n%s%s", machine, r.out, r.err)
	}
}

// managersAt waits until want managers are reachable and the manager id has the address of machine at.
func (f *fleet) managersAt(via string, want int, id, at string) {
	f.t.Helper()
	f.eventually(fmt.Sprintf("%d managers are reachable, one of them at %s", want, at), func() string {
		var nodes []swarm.Node
		if err := f.call(via, "GET", "/nodes", nil, &nodes); err != nil {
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
		if up != want || there != f.ip(at)+":2377" {
			return fmt.Sprintf("%d are, and that one is at %q", up, there)
		}
		return ""
	})
}

// TestClonedHosts checks that clones of a worker and of a manager are refused while the original
// runs, and can join as new nodes. The clone of a stopped manager replaces it, and the original can
// replace the clone in turn. The swarm then survives the loss of another manager.
func TestClonedHosts(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "m2", "m3", "w1", "copy")
	f.swarm([]string{"m1", "m2", "m3"}, []string{"w1"})
	f.do("m1", "service create --detach --name web --mode global skep/whoami")
	f.running("m1", "web", 4)

	f.skep("machine", "stop", "w1", "copy")
	f.cloneData("w1", "copy")
	f.skep("machine", "start", "w1") // whichever comes first keeps the identity
	f.eventually("w1 is back", func() string {
		if state := f.do("m1", "node inspect --format {{.Status.State}} w1"); state != "ready" {
			return state
		}
		return ""
	})
	f.skep("machine", "start", "copy")
	f.waitDuplicateRefused("copy")
	f.running("m1", "web", 4)
	if r := f.try("m1", "node ls"); !strings.Contains(r.err, "WARNING: node w1: another host, at "+f.ip("copy")) {
		t.Errorf("node ls at a manager says:\n%s%s", r.out, r.err)
	}
	f.do("copy", "swarm leave --force")
	f.do("copy", "swarm join --advertise-addr eth0 --token "+f.do("m1", "swarm join-token -q worker")+" "+f.ip("m1")+":2377")
	f.running("m1", "web", 5)
	f.do("copy", "swarm leave")

	id := f.do("m3", "info --format {{.Swarm.NodeID}}")
	f.skep("machine", "stop", "m3", "copy")
	f.cloneData("m3", "copy")
	f.skep("machine", "start", "copy")
	f.managersAt("m1", 3, id, "copy")
	f.skep("machine", "stop", "copy")
	f.skep("machine", "start", "m3")
	f.managersAt("m1", 3, id, "m3")
	f.skep("machine", "start", "copy")
	f.waitDuplicateRefused("copy")
	f.managersAt("m1", 3, id, "m3")

	f.skep("machine", "kill", "m2")
	f.eventually("two of three managers take writes", func() string { return f.try("m1", "network create -d overlay later").err })
	if r := f.try("m3", "doctor"); !strings.Contains(r.out+r.err, "2 of 3 managers answer") {
		t.Errorf("doctor on a manager that does not lead, or does, says:\n%s%s", r.out, r.err)
	}
}

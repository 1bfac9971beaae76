//go:build root

package operations

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestNetworkDoctor checks that network problems between hosts are diagnosed, both on request and
// as unprompted warnings: a firewall, a small MTU, and a service that does not listen on its port.
func TestNetworkDoctor(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1", "w2")
	f.Swarm([]string{"m1"}, []string{"w1", "w2"})
	f.Says(`network app ignores "encrpyted"`, "m1", "network create -d overlay --opt encrpyted app")
	f.Says(`"14OO" is not a number`, "m1", "network create -d overlay --opt encrypted --opt com.docker.network.driver.mtu=14OO secret")
	f.Do("m1", "service create -d --name web --mode global --network app --network secret -p 8080:80 skep/whoami")
	f.Running("m1", "web", 3)
	sh := func(machine, script string) {
		t.Helper()
		if r := f.Exec(nil, fleet.SkepBin(), "machine", "ssh", machine, script); r.Exit != 0 {
			t.Fatalf("%s: %+v", script, r)
		}
	}
	examined := func(exit int, want ...string) {
		t.Helper()
		f.Eventually("what the doctor finds", func() string { // on a busy machine a probe may time out
			r := f.Try("m1", "network doctor")
			lines := strings.Join(strings.Fields(r.Out), " ")
			for _, w := range want {
				if !strings.Contains(lines, w) {
					return fmt.Sprintf("no %q in\n%s%s", w, r.Out, r.Err)
				}
			}
			if r.Exit != exit {
				return fmt.Sprintf("exit %d, want %d\n%s%s", r.Exit, exit, r.Out, r.Err)
			}
			return ""
		})
	}
	warned := func(what string, yes bool) {
		t.Helper()
		await.Warning(f, "m1", yes, what)
	}
	examined(0, "underlay ok", "vxlan ok VXLAN packets pass on 6 of 6 paths between 3 nodes", "mtu ok", "checksums ok",
		"encryption ok encrypted packets pass on 6 of 6 paths",
		"names ok containers resolve the names of services (1 tested)", "services ok", "mesh ok published ports accept connections from this host on every node (3 tested)")

	sh("w1", "nft 'table ip cut { chain in { type filter hook input priority -10; udp dport 4789 drop; }; }'")
	warned("vxlan of w1", true) // without running network doctor
	examined(1, "underlay ok", "vxlan error VXLAN packets of overlay networks do not pass from m1, w2 to w1, although TCP connections work → allow UDP port 4789", "encryption ok")
	sh("w1", "nft delete table ip cut")
	sh("w2", "ip link set eth0 mtu 1400")
	// This link accepts 4 bytes more than its MTU, for a VLAN tag.
	examined(1, "vxlan ok", "mtu error packets of more than 1354 bytes do not pass from m1, w1 to w2, but containers send up to 1450",
		"mtu=1354, and the encrypted ones with 12")
	warned("vxlan of w1", false)
	warned("mtu of w2", true)
	sh("w2", "ip link set eth0 mtu 1500")

	f.Do("m1", "service create -d --name deaf --network app -p 8081:81 --constraint node.hostname==w2 skep/whoami")
	f.Running("m1", "deaf", 1)
	examined(1, "mtu ok", "does not answer in the network app: dial tcp", "mesh error port 8081 of deaf refuses connections on m1, w1, w2")
	warned("the swarm's networks", false)

	var found []struct{ About, Level, Text string }
	if r := f.Try("m1", "network doctor --format json"); r.Exit != 1 || json.Unmarshal([]byte(r.Out), &found) != nil || len(found) < 8 {
		t.Errorf("as JSON: %+v", r)
	}
	f.Refused(1, "not a swarm manager", "w1", "network doctor")
	f.Refused(1, "neither table nor json", "m1", "network doctor --format yaml")
}

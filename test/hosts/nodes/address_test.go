//go:build root

package nodes

import (
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/sshservers"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestAServerBehindAFirewallChangesItsAddress has a server that, as in a cloud, has its public address on no interface.
// The addresses exist only in the test's own network.
func TestAServerBehindAFirewallChangesItsAddress(t *testing.T) {
	fleet.Parallel(t)
	cloud.Run(t, func(t *testing.T) {
		const former, present = "203.0.113.1", "203.0.113.2"

		f := fleet.New(t)
		bridge := cloud.SetSubnet(f, "10.0.1.0/24")
		l := sshservers.NewIn(f, "a")
		route := func(verb, addr string) {
			l.Inside("a", "ip route "+verb+" local "+addr+" dev lo")
			l.Sh("ip route " + verb + " " + addr + " via " + f.IP("a") + " dev " + bridge)
		}
		route("add", former)
		l.Sh("skep node add ssh://root@" + former + "; skep gateway enable --no-acme")

		l.Inside("a", "nft 'add table inet cloud; add chain inet cloud in { type filter hook prerouting priority -300; }; "+
			"add rule inet cloud in iifname eth0 tcp dport 443 drop'")
		fleet.WriteFile(t, filepath.Join(l.Home, "shop", "compose.yaml"), "{x-skep: {site: web}, services: {web: {image: skep/whoami, expose: [80]}}}")
		l.Shows("cd shop; skep stack deploy --resolve-image never", "the port 443 of "+former+", while the port 80 is open", "firewall")
		l.Inside("a", "nft delete table inet cloud")

		route("del", former)
		route("add", present)
		l.Shows("skep -H ssh://root@"+present+" status || true", "reaches the server at "+present, "skep.public-address="+present+" a")

		const repair = "skep stack set shop --host-name " + present
		l.Shows("skep node add ssh://root@"+present, "its public address is now "+present, repair)
		l.Shows("skep node inspect a", `"skep.public-address": "`+present, `"skep.ssh": "ssh://root@`+present)
		l.Shows("cd shop; skep stack deploy --resolve-image never", "From this computer, https://"+present+" answers with status 200")
	})
}

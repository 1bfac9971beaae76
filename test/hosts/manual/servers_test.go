//go:build root

package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/sshservers"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// Addresses that the servers of newCloudServers only reach by their default route.
const (
	cloudNameServer = "10.0.0.2"
	cloudLaptop     = "10.0.0.50"
)

// bashrc is root's on the servers of newCloudServers.
const bashrc = "/etc/home/.bashrc"

// newCloudServers is sshservers.New for a test inside cloud.Run, whose namespace becomes the router of 10.0.0.0/16. The servers
// a and b and the machine nas are in 10.0.1.0/24, and c is in 10.0.2.0/24. Each server prints a line at a login, limits
// logins with ufw, and finds nas.example.com and shop.example.com, which is c, in DNS.
func newCloudServers(t *testing.T) *sshservers.Laptop {
	t.Helper()
	servers := []string{"a", "b", "c"}
	f := fleet.New(t)
	bridge := cloud.SetSubnet(f, "10.0.1.0/24")
	l := sshservers.NewIn(f, servers...)
	l.Skep("machine", "create", "nas")
	// Both subnets are on one bridge. Without redirects, all packets between them pass the router.
	l.Sh(fmt.Sprintf(`echo 0 | tee /proc/sys/net/ipv4/conf/*/send_redirects
		ip addr add %[2]s dev lo; ip addr add %[3]s dev lo; ip addr add 10.0.2.1/24 dev %[1]s
		for zone in 1 2; do ip route replace 10.0.$zone.0/24 dev %[1]s src %[3]s; done`, bridge, cloudNameServer, cloudLaptop))
	renumber(l, "c", "10.0.2.13", "10.0.2.1")

	l.Sh("ls /usr/sbin/knotd") // cloud.Run would not show that the test was skipped
	acmetest.StartKnotAt(t, cloudNameServer, "53", map[string]string{"example.com": "nas A " + l.IP("nas") + "\nshop A " + l.IP("c")})
	for _, name := range servers {
		l.Inside(name, fmt.Sprintf(`set -e; echo nameserver %s >/etc/resolv.conf
			mkdir %[2]s; echo 'echo Welcome to the server' >%[3]s
			sed -i '/^root:/s,[^:]*:[^:]*$,%[2]s:/bin/bash,' /etc/passwd
			ufw limit 22/tcp; ufw --force enable`, cloudNameServer, filepath.Dir(bashrc), bashrc))
	}
	l.Limited = servers
	return l
}

// renumber gives a server an address in another /24. It cannot be booted again afterwards.
func renumber(l *sshservers.Laptop, name, addr, router string) {
	l.T.Helper()
	replace := fmt.Sprintf(`sed -i 's/%s\b/%s/' `, l.IP(name), addr)
	l.Sh(replace + "ssh_config " + filepath.Join(l.Root, name, "machine.json"))
	l.Inside(name, fmt.Sprintf("set -e; ip -4 addr flush dev eth0; ip addr add %s/24 dev eth0; ip route add default via %s; %s /etc/hosts",
		addr, router, replace))
}

// logins returns the number of logins that the sshd of the servers have accepted.
func logins(l *sshservers.Laptop, servers ...string) (n int) {
	l.T.Helper()
	for _, name := range servers {
		log, err := os.ReadFile(filepath.Join(l.Root, name, "sshd.log"))
		if err != nil {
			l.T.Fatal(err)
		}
		n += strings.Count(string(log), "Accepted publickey")
	}
	return n
}

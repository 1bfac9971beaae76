//go:build root

package networking

import (
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestRenumberIngress starts with the subnets of an earlier release, in a cloud whose name server is 10.0.0.2.
func TestRenumberIngress(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	cloud.Run(t, renumberIngress)
}

func renumberIngress(t *testing.T) {
	f, managers := fleet.New(t), []string{"m1", "m2", "m3"}
	cloud.SetSubnet(f, "10.0.9.0/24")
	f.Skep("machine", append([]string{"create"}, managers...)...)
	nameServer, err := net.Listen("tcp", "10.0.0.2:53")
	if err != nil {
		t.Fatal(err)
	}
	defer nameServer.Close()
	reachesNameServer := func(m string) bool {
		return f.Exec(nil, fleet.SkepBin(), "machine", "ssh", m, "timeout 2 bash -c ': </dev/tcp/10.0.0.2/53'").Exit == 0
	}
	hasSubnets := func(m, want string) {
		t.Helper()
		if got := strings.Fields(f.Do(m, "network inspect ingress back -f", "{{(index .IPAM.Config 0).Subnet}}")); fmt.Sprint(got) != want {
			t.Fatalf("subnets of ingress and back: %v, want %s", got, want)
		}
	}
	serve := func(machines ...string) {
		t.Helper()
		for _, m := range machines {
			webclient.Served(f, m, "http://site.test/", nil, http.StatusOK)
			f.Eventually("the published port of "+m, func() string {
				if _, err := webclient.Ask(f, "tcp", m, 8080); err != nil {
					return err.Error()
				}
				return ""
			})
		}
	}

	// These routes leave only the start of the pool.
	f.Inside("m1", "ip route add blackhole 10.128.0.0/9 && ip route add 10.64.0.0/10 dev eth0 table 52")
	f.Swarm(managers, nil)
	if status, body := apiclient.NewRaw(f, "m1").Send("DELETE", "/networks/ingress", nil); status != http.StatusNoContent {
		t.Fatalf("%d %s", status, body)
	}
	f.Do("m1", "network create -d overlay --ingress --subnet 0.0.0.0/24 ingress")
	f.Do("m1", "network create -d overlay back")
	hasSubnets("m1", "[10.0.0.0/24 10.0.1.0/24]")
	f.Inside("m1", "ip route del 10.128.0.0/9 && ip route flush table 52")
	f.Inside("m2", "mkdir -p /run/systemd/resolve && echo nameserver 10.0.0.2 >>/run/systemd/resolve/resolv.conf")
	f.Do("m1", "gateway enable --no-acme")
	const create = "service create -d --no-resolve-image --network back "
	f.Do("m1", create+"--name port --replicas 2 --restart-condition none -p 8080:80 skep/whoami")
	f.Do("m1", create+"--name site --mode global --http-host site.test --http-tls off skep/whoami")
	f.Do("m1", create+"--name inner skep/whoami")
	inner := f.Running("m1", "inner", 1)[0]
	serve(managers...)
	if reachesNameServer("m2") {
		t.Fatal("the ingress network does not hide the name server")
	}
	for _, c := range [][2]string{{"m2", "info"}, {"m2", "doctor"}, {"m1", "info"}, {"m1", "network doctor"}} {
		f.Prints(c[0], c[1], "overlaps 10.0.0.2/32", "skep network renumber ingress")
	}
	passphrase, backup := filepath.Join(t.TempDir(), "passphrase"), filepath.Join(t.TempDir(), "swarm.age")
	fleet.WriteFile(t, passphrase, "correct horse")
	f.Do("m1", "swarm backup --passphrase-file", passphrase, backup)

	f.Refused(1, "only the ingress network", "m2", "network renumber back")
	f.Prints("m2", "network renumber --dry-run ingress", "10.0.0.0/24 will become 10.236.0.0/20", "port, site")
	hasSubnets("m1", "[10.0.0.0/24 10.0.1.0/24]")
	f.Says("ready in 10.236.0.0/20", "m2", "network renumber ingress")
	serve(managers...)
	f.Eventually("the end of the overlap", func() string {
		if r := f.Try("m2", "info"); strings.Contains(r.Out+r.Err, "overlaps") || !reachesNameServer("m2") {
			return r.Err + f.Inside("m2", "ip route")
		}
		return ""
	})
	if now := f.Running("m1", "inner", 1)[0]; now.ID != inner.ID {
		t.Error("a task outside the ingress network was replaced")
	}
	f.Says("needs no change", "m2", "network renumber ingress")

	leader := f.Leader("m1")
	rest := slices.DeleteFunc(slices.Clone(managers), func(m string) bool { return m == leader })
	f.Do(leader, "network renumber -d --subnet 10.240.0.0/18 ingress")
	f.Skep("machine", "kill", leader)
	f.Prints(rest[0], "network renumber --subnet 10.240.0.0/18 ingress", "ready in 10.240.0.0/18")
	serve(rest...)

	f.Skep("machine", append([]string{"kill"}, rest...)...)
	f.Skep("machine", "create", "new")
	f.Do("new", "swarm restore --advertise-addr eth0 --passphrase-file", passphrase, backup)
	hasSubnets("new", "[10.236.0.0/24 10.236.1.0/24]")
	serve("new")
	if !reachesNameServer("new") {
		t.Error("the restored swarm hides the name server")
	}
}

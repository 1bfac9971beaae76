//go:build root

package sealed

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// twoPorts is a command that listens on borderPort and on 7001.
const twoPorts = "httpd -p 7001; exec " + borderHTTPD

// TestADoorOpensOnePort has the stack bank on m1, and shop on w1 with a neighbour from bank.
func TestADoorOpensOnePort(t *testing.T) {
	fleet.Parallel(t)
	cloud.Run(t, func(t *testing.T) {
		f := cloud.NewFleet(t, "m1", "w1")
		startBorderRouter(f)
		f.Load("busybox", "m1", "w1")
		f.Inside("w1", "echo nameserver "+borderNameServer+" >/etc/resolv.conf")
		f.Swarm([]string{"m1"}, []string{"w1"})
		for _, stack := range []string{"bank", "shop"} {
			f.Do("m1", "network create -d overlay --label com.docker.stack.namespace="+stack+" "+stack+"_net")
		}
		create := func(stack, name, node, flags string) {
			f.Do("m1", borderService(stack, name, node)+flags+"busybox:1 sh -c", twoPorts)
		}
		container := func(service string) string { return f.Container(f.Running("m1", service, 1)[0]) }
		addr := func(node, service string) string {
			return f.Do(node, "inspect "+container(service)+" -f", "{{.NetworkSettings.Networks.bank_net.IPAddress}}")
		}
		create("bank", "db", "m1", "")
		create("bank", "other", "w1", "")
		create("shop", "web", "w1", "--network bank_net --hostname spoofed ")
		s := borderShop{borderSwarm: &borderSwarm{Fleet: f}}
		probe := func(host, port string, open bool) borderProbe {
			return borderProbe{host + ":" + port, borderConnect(host, port), open}
		}
		db, managed, mail := probe("bank_db", borderPort, true), probe(borderManagedName, borderPort, true), probe(borderPrivate, borderPort, true)

		s.await("w1", container("shop_web"), false, db, managed, mail)
		r := f.Try("m1", "stack seal shop --address "+managed.name)
		if r.Exit != 1 || strings.Contains(r.Err, borderManaged) || !strings.Contains(r.Err, "'skep stack seal shop --service "+db.name+"'") ||
			!strings.Contains(r.Err, "'skep stack seal shop --address "+mail.name+"'") {
			t.Fatalf("a seal that cuts two of three connections: %+v", r)
		}
		f.Do("m1", "stack seal shop --force --image busybox:1 --service "+db.name+" --address "+managed.name)
		web := container("shop_web")
		mail.open = false
		s.await("w1", web, true, db, managed, mail, probe("bank_db", "7001", false), probe(borderManagedName, "7001", false),
			probe(addr("m1", "bank_db"), "7001", false), probe(addr("w1", "bank_other"), borderPort, false))
		f.Refused(1, "bad address", "w1", "exec "+web+" "+borderConnect("bank_other", borderPort))
		for node, service := range map[string]string{"m1": "bank_db", "w1": "bank_other"} {
			s.await(node, container(service), true, probe(addr("w1", "shop_web"), borderPort, false))
			f.Refused(1, "bad address", node, "exec "+container(service)+" "+borderConnect("spoofed", borderPort))
		}
		f.Prints("m1", "status", "shop_web was refused", "skep stack seal shop --address "+mail.name, "--service bank_db:7001")
		f.Do("m1", borderService("shop", "once", "w1")+"--restart-condition none busybox:1 "+borderConnect(borderPrivate, "25"))
		f.Prints("m1", "status", "shop_once was refused "+borderPrivate+":25")
		f.Do("m1", borderService("shop", "curious", "w1")+"--restart-condition none busybox:1 sh -c",
			borderConnect(f.IP("m1"), "22")+"; "+borderConnect(`$(ip route | awk '/^default/ {print $3}')`, "9100"))
		f.Prints("m1", "status", "shop_curious was refused", f.IP("m1")+":22 (a node)", ":9100 (a node)")

		f.Do("m1", "service update -q --force bank_db")
		f.Do("m1", "stack seal shop --address "+mail.name+" --address-rm "+managed.name)
		mail.open, managed.open = true, false
		s.await("w1", web, true, db, mail, managed)

		f.Do("m1", "service rm bank_db")
		create("bank", "db", "m1", "")
		successor := probe(addr("m1", "bank_db"), borderPort, false)
		s.await("w1", web, true, successor)
		f.Refused(1, "bad address", "w1", "exec "+web+" "+db.command)
		f.Prints("m1", "status", "--service "+db.name)
		f.Do("m1", "stack seal shop --service "+db.name)
		s.await("w1", web, true, db)
		f.Do("m1", "stack seal shop --service-rm "+db.name)
		s.await("w1", web, true, successor)
	})
}

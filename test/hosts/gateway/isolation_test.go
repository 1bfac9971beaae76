//go:build root

package gateway

import (
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestTasksAreIsolated: tasks that share no network of their own reach each other only through the gateway and
// published ports.
func TestTasksAreIsolated(t *testing.T) {
	fleet.Parallel(t)
	nodes := []string{"manager1", "worker1"}
	f := fleet.New(t, nodes...)
	f.Swarm(nodes[:1], nodes[1:])
	f.Load("busybox", nodes...)
	f.Do("manager1", "gateway enable --no-acme")
	const serve = "for p in 80 81; do mkdir /$p; echo port $p >/$p/index.html; httpd -p $p -h /$p; done; exec sleep 1000"
	for name, options := range map[string]string{
		"bank": "--mode global --label skep.http.host=bank.test --label skep.http.tls=off",
		"shop": "--constraint node.hostname==worker1 -p 8080:80",
	} {
		f.Do("manager1", "network create -d overlay "+name)
		f.Do("manager1", "service create -d --no-resolve-image --name "+name+" --network "+name+" "+options+" busybox sh -c", serve)
	}
	banks, shop := f.Running("manager1", "bank", 2), f.Container(f.Running("manager1", "shop", 1)[0])
	routedTo := func(f *fleet.Fleet, page string) {
		for _, node := range nodes {
			f.Eventually("the gateway of "+node, func() string {
				if a := webclient.Served(f, node, "http://bank.test/", nil, http.StatusOK); a.Text != page {
					return a.Text
				}
				return ""
			})
		}
	}
	routedTo(f, "port 80\n")

	t.Run("at no address of another task", func(t *testing.T) {
		f := f.In(t)
		var addrs []string
		for _, bank := range banks {
			// Those in the ingress network, in its own network and on the gateway bridge.
			own := strings.Fields(f.Do(bank.Node, "exec "+f.Container(bank)+" sh -c", `ip -o -4 addr | awk '$2 != "lo" {sub("/.*", "", $4); print $4}'`))
			if len(own) != 3 {
				t.Fatalf("addresses: %v", own)
			}
			addrs = append(addrs, own...)
		}
		script := `for a in ` + strings.Join(addrs, " ") + `; do
			ip -o addr | grep -q " $a/" && continue # addresses on gateway bridges repeat
			for p in 80 81; do timeout 2 wget -qO /dev/null http://$a:$p/ && echo $a:$p & done
			ping -c1 -W2 $a >/dev/null && echo ping $a &
		done; wait`
		if reached := f.Do("worker1", "exec "+shop+" sh -c", script); reached != "" {
			t.Errorf("a task reaches:\n%s", reached)
		}
	})
	t.Run("published ports from a task", func(t *testing.T) {
		f := f.In(t)
		for _, node := range nodes {
			f.Prints(banks[0].Node, "exec "+f.Container(banks[0])+" wget -qO- http://"+f.IP(node)+":8080/", "port 80")
		}
	})
	t.Run("only the port of the route", func(t *testing.T) {
		f := f.In(t)
		addr := f.Do(banks[0].Node, "inspect --format {{.NetworkSettings.Networks.ingress.IPAddress}} "+f.Container(banks[0]))
		fromHost := func(port string) fleet.Result {
			return f.Try("manager1", "run --rm --network host busybox sh -c", "timeout 2 wget -qO- http://"+addr+":"+port+"/ || exit 1")
		}
		if r := fromHost("81"); r.Exit != 1 {
			t.Errorf("a port without a route: %+v", r)
		}
		f.Do("manager1", "service update -d --no-resolve-image --label-add skep.http.port=81 bank")
		routedTo(f, "port 81\n")
		f.Eventually("the former port closes", func() string { return fromHost("80").Out })
		if f.Container(banks[0]) == "" {
			t.Error("the task was replaced")
		}
	})
}

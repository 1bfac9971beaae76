package hosts

import (
	"net/http"
	"strings"
	"testing"
)

// TestTasksAreIsolated: tasks that share no network of their own reach each other only through the gateway and
// published ports.
func TestTasksAreIsolated(t *testing.T) {
	t.Parallel()
	nodes := []string{"manager1", "worker1"}
	f := newFleet(t, nodes...)
	f.swarm(nodes[:1], nodes[1:])
	f.load("busybox", nodes...)
	f.do("manager1", "gateway enable --no-acme")
	const serve = "for p in 80 81; do mkdir /$p; echo port $p >/$p/index.html; httpd -p $p -h /$p; done; exec sleep 1000"
	for name, options := range map[string]string{
		"bank": "--mode global --label skep.http.host=bank.test --label skep.http.tls=off",
		"shop": "--constraint node.hostname==worker1 -p 8080:80",
	} {
		f.do("manager1", "network create -d overlay "+name)
		f.do("manager1", "service create -d --no-resolve-image --name "+name+" --network "+name+" "+options+" busybox sh -c", serve)
	}
	banks, shop := f.running("manager1", "bank", 2), f.container(f.running("manager1", "shop", 1)[0])
	routedTo := func(f *fleet, page string) {
		for _, node := range nodes {
			f.eventually("the gateway of "+node, func() string {
				if a := f.served(node, "http://bank.test/", nil, http.StatusOK); a.body != page {
					return a.body
				}
				return ""
			})
		}
	}
	routedTo(f, "port 80\n")

	t.Run("at no address of another task", func(t *testing.T) {
		f := f.in(t)
		var addrs []string
		for _, bank := range banks {
			// Those in the ingress network, in its own network and on the gateway bridge.
			own := strings.Fields(f.do(bank.node, "exec "+f.container(bank)+" sh -c", `ip -o -4 addr | awk '$2 != "lo" {sub("/.*", "", $4); print $4}'`))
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
		if reached := f.do("worker1", "exec "+shop+" sh -c", script); reached != "" {
			t.Errorf("a task reaches:\n%s", reached)
		}
	})
	t.Run("published ports from a task", func(t *testing.T) {
		f := f.in(t)
		for _, node := range nodes {
			f.prints(banks[0].node, "exec "+f.container(banks[0])+" wget -qO- http://"+f.ip(node)+":8080/", "port 80")
		}
	})
	t.Run("only the port of the route", func(t *testing.T) {
		f := f.in(t)
		addr := f.do(banks[0].node, "inspect --format {{.NetworkSettings.Networks.ingress.IPAddress}} "+f.container(banks[0]))
		fromHost := func(port string) result {
			return f.try("manager1", "run --rm --network host busybox sh -c", "timeout 2 wget -qO- http://"+addr+":"+port+"/ || exit 1")
		}
		if r := fromHost("81"); r.exit != 1 {
			t.Errorf("a port without a route: %+v", r)
		}
		f.do("manager1", "service update -d --no-resolve-image --label-add skep.http.port=81 bank")
		routedTo(f, "port 81\n")
		f.eventually("the former port closes", func() string { return fromHost("80").out })
		if f.container(banks[0]) == "" {
			t.Error("the task was replaced")
		}
	})
}

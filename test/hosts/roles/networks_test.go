//go:build root

package roles

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// localNetworks checks the ways into a host's own networks that do not lead through their names.
func localNetworks(f *fleet.Fleet, shop, _ tenant.Client) {
	// Managers do not know that the worker has a network with the name of a new one.
	f.Do("w1", "network create "+inBank+"taken")
	shop.Do("network create -d bridge --scope swarm taken")
	shop.Do(fleet.CreateQuiet + onWorker + "--name shop_taken --restart-condition none --network taken" + sleeping)
	var id string
	f.Eventually("the task has failed", func() string {
		if all := f.Tasks("m1", "shop_taken"); len(all) == 0 || !strings.Contains(all[0].Err, "another one of that name") {
			return fmt.Sprint(all)
		}
		id = f.Do("w1", "ps -aq --no-trunc --filter name=shop_taken")
		return ""
	})
	shop.Do("service update -d --no-resolve-image --network-rm taken shop_taken")
	f.Running("m1", "shop_taken", 1)
	shop.Denied("only its node starts it", "start "+id)
	if r := f.Try("w1", "start "+id); r.Exit == 0 {
		f.T.Error("the container of the task has joined the worker's network of the same name")
	}

	f.Do("m1", "network create --config-only lanconfig")
	f.Do("m1", "network create -d bridge --scope swarm --config-from lanconfig site")
	tenant.Of(f, "w1", "shop").Do("network create --config-only lanconfig")
	f.Do("m1", fleet.CreateQuiet+onWorker+"--name lan_user --restart-condition none --network site"+sleeping)
	f.Eventually("the admin's task refuses the client's configuration", func() string {
		if all := f.Tasks("m1", "lan_user"); len(all) == 0 || !strings.Contains(all[0].Err, "has created its configuration") {
			return fmt.Sprint(all)
		}
		return ""
	})

	f.Do("m1", "run -d --name linked --expose 80 "+inBank+"busybox:1 sleep 1000")
	shop.Do("run -d --name friend busybox:1 sleep 1000")
	const body = `{"Image": "busybox:1", "NetworkingConfig": {"EndpointsConfig": {%q: {"Links": ["%s:x"]}}}}`
	for _, name := range []string{"bridge", "default"} {
		shop.Answers(http.StatusForbidden, "POST", "/containers/create", fmt.Sprintf(body, name, "linked"))
		shop.Answers(http.StatusCreated, "POST", "/containers/create", fmt.Sprintf(body, name, "friend"))
	}
	f.Do("m1", "create --name beside --network container:linked "+inShop+"busybox:1")
	shop.Denied("may not link to", "create --link beside:x busybox:1")
	shop.Do("network disconnect bridge friend")
	shop.Denied("No such container", "network connect --link linked:x bridge friend")

	shop.Do("network create shop_link")
	shop.Denied("the link-local address", "create --network shop_link --link-local-ip 169.254.7.7 busybox:1")
	shop.Denied("the link-local address", "network connect --link-local-ip 169.254.7.7 shop_link friend")

	// The request names the child, but changes the parent.
	f.Do("m1", "create --name watcher --link friend:x busybox:1")
	shop.Denied("No such container", "rm --link watcher/x")
	shop.Do("create --name fan --link friend:x busybox:1")
	shop.Do("rm --link fan/x")
	shop.Do("inspect friend fan")

	f.Do("m1", "network create -d overlay unseen")
	shop.Denied("service update --network-add", "stack deploy -d --resolve-image never -c "+
		f.File("services: {web: {image: 'busybox:1', networks: [unseen]}}\nnetworks: {unseen: {external: true}}")+" shop")

	f.Do("m1", fleet.CreateQuiet+inShop+"--name shop_fixed --replicas 0 --network bank_ov"+sleeping)
	shop.Denied("may not set the label skep.ip", "service update -d --label-add skep.ip=10.236.16.200 shop_fixed")

	short := f.Do("m1", "network inspect bank_net --format {{.ID}}")[:8]
	if id := shop.Do("network create -d overlay " + short); id != f.Do("m1", "network inspect --format {{.ID}} "+short) {
		f.T.Errorf("the name %s leads to the network whose id begins so", short)
	}
	shop.Do("network rm " + short)
}

// namesInCommonNetworks looks up names from a container that is in a network of bank, one of shop, and a shared one.
func namesInCommonNetworks(f *fleet.Fleet, shop, _ tenant.Client) {
	const here = "--constraint node.hostname==m1 "
	f.Do("m1", "network create -d overlay --attachable a-shared")
	shop.Do("network create -d overlay --attachable a-own")
	f.Do("m1", fleet.CreateQuiet+inBank+here+"--name bank_store --network bank_ov"+sleeping)
	shop.Do(fleet.CreateQuiet + here + "--name shop_aliases --network " +
		"name=a-own,alias=bank_store,alias=tasks.bank_store,alias=bank_store.bank_ov,alias=gone.bank_ov,alias=api.shop.test" + sleeping)
	shop.Do(fleet.CreateQuiet + here + "--name shop_host --replicas 0 --label h=shop_host --hostname {{.Service.Labels.h}}" + sleeping)
	f.Do("m1", "service update -d --no-resolve-image --network-add a-shared shop_host")
	shop.Do("service update -d --no-resolve-image --label-add h=pay.bank.test --replicas 1 shop_host")
	f.Do("m1", fleet.CreateQuiet+inShop+here+"--name shop_plain --replicas 0 --network a-shared"+sleeping)
	shop.Do("service update -d --no-resolve-image --hostname {{.Service.Name}}-{{.Task.Slot}} --replicas 1 shop_plain")
	for _, service := range []string{"bank_store", "shop_aliases", "shop_host", "shop_plain"} {
		f.Running("m1", service, 1)
	}
	f.Do("m1", "run -d --name asks --dns 127.0.0.1 --network a-own --network a-shared --network bank_ov busybox:1 sleep 1000")
	answeredBy := func(name string) string {
		_, answer, _ := strings.Cut(f.Try("m1", "exec asks nslookup -type=a -timeout=1 -retry=1 "+name+".").Out, "Name:")
		for _, network := range []string{"a-own", "a-shared", "bank_ov"} {
			subnet := f.Do("m1", "network inspect "+network+" --format", "{{(index .IPAM.Config 0).Subnet}}")
			if strings.Contains(answer, " "+strings.TrimSuffix(subnet, "0/24")) {
				return network
			}
		}
		return "none"
	}
	for _, c := range [][2]string{
		{"api.shop.test", "a-own"}, {"shop_plain-1", "a-shared"}, {"shop_host", "a-shared"}, {"tasks.bank_store.bank_ov", "bank_ov"},
	} {
		f.Eventually(c[0]+" is known", func() string { return strings.TrimPrefix(answeredBy(c[0]), c[1]) })
	}
	for name, want := range map[string]string{
		"bank_store": "bank_ov", "tasks.bank_store": "bank_ov", "bank_store.bank_ov": "bank_ov", "gone.bank_ov": "none", "pay.bank.test": "none",
	} {
		if got := answeredBy(name); got != want {
			f.T.Errorf("%s is answered by the network %s, want %s", name, got, want)
		}
	}
	f.Do("m1", "rm -f asks")
	f.Do("m1", "service rm bank_store shop_aliases shop_host shop_plain")
}

package hosts

import (
	"fmt"
	"net/http"
	"strings"
)

// localNetworks checks the ways into a host's own networks that do not lead through their names.
func localNetworks(f *fleet, shop, _ tenant) {
	// Managers do not know that the worker has a network with the name of a new one.
	f.do("w1", "network create "+inBank+"taken")
	shop.do("network create -d bridge --scope swarm taken")
	shop.do(createQuiet + onWorker + "--name shop_taken --restart-condition none --network taken" + sleeping)
	var id string
	f.eventually("the task has failed", func() string {
		if all := f.tasks("m1", "shop_taken"); len(all) == 0 || !strings.Contains(all[0].err, "another one of that name") {
			return fmt.Sprint(all)
		}
		id = f.do("w1", "ps -aq --no-trunc --filter name=shop_taken")
		return ""
	})
	shop.do("service update -d --no-resolve-image --network-rm taken shop_taken")
	f.running("m1", "shop_taken", 1)
	shop.denied("only its node starts it", "start "+id)
	if r := f.try("w1", "start "+id); r.exit == 0 {
		f.t.Error("the container of the task has joined the worker's network of the same name")
	}

	f.do("m1", "network create --config-only lanconfig")
	f.do("m1", "network create -d bridge --scope swarm --config-from lanconfig site")
	f.tenant("w1", "shop").do("network create --config-only lanconfig")
	f.do("m1", createQuiet+onWorker+"--name lan_user --restart-condition none --network site"+sleeping)
	f.eventually("the admin's task refuses the client's configuration", func() string {
		if all := f.tasks("m1", "lan_user"); len(all) == 0 || !strings.Contains(all[0].err, "has created its configuration") {
			return fmt.Sprint(all)
		}
		return ""
	})

	f.do("m1", "run -d --name linked --expose 80 "+inBank+"busybox:1 sleep 1000")
	shop.do("run -d --name friend busybox:1 sleep 1000")
	const body = `{"Image": "busybox:1", "NetworkingConfig": {"EndpointsConfig": {%q: {"Links": ["%s:x"]}}}}`
	for _, name := range []string{"bridge", "default"} {
		shop.answers(http.StatusForbidden, "POST", "/containers/create", fmt.Sprintf(body, name, "linked"))
		shop.answers(http.StatusCreated, "POST", "/containers/create", fmt.Sprintf(body, name, "friend"))
	}
	f.do("m1", "create --name beside --network container:linked "+inShop+"busybox:1")
	shop.denied("may not link to", "create --link beside:x busybox:1")
	shop.do("network disconnect bridge friend")
	shop.denied("No such container", "network connect --link linked:x bridge friend")

	shop.do("network create shop_link")
	shop.denied("the link-local address", "create --network shop_link --link-local-ip 169.254.7.7 busybox:1")
	shop.denied("the link-local address", "network connect --link-local-ip 169.254.7.7 shop_link friend")

	// The request names the child, but changes the parent.
	f.do("m1", "create --name watcher --link friend:x busybox:1")
	shop.denied("No such container", "rm --link watcher/x")
	shop.do("create --name fan --link friend:x busybox:1")
	shop.do("rm --link fan/x")
	shop.do("inspect friend fan")

	f.do("m1", "network create -d overlay unseen")
	shop.denied("service update --network-add", "stack deploy -d --resolve-image never -c "+
		f.file("services: {web: {image: 'busybox:1', networks: [unseen]}}\nnetworks: {unseen: {external: true}}")+" shop")

	f.do("m1", createQuiet+inShop+"--name shop_fixed --replicas 0 --network bank_ov"+sleeping)
	shop.denied("may not set the label skep.ip", "service update -d --label-add skep.ip=10.236.16.200 shop_fixed")

	short := f.do("m1", "network inspect bank_net --format {{.ID}}")[:8]
	if id := shop.do("network create -d overlay " + short); id != f.do("m1", "network inspect --format {{.ID}} "+short) {
		f.t.Errorf("the name %s leads to the network whose id begins so", short)
	}
	shop.do("network rm " + short)
}

// namesInCommonNetworks looks up names from a container that is in a network of bank, one of shop, and a shared one.
func namesInCommonNetworks(f *fleet, shop, _ tenant) {
	const here = "--constraint node.hostname==m1 "
	f.do("m1", "network create -d overlay --attachable a-shared")
	shop.do("network create -d overlay --attachable a-own")
	f.do("m1", createQuiet+inBank+here+"--name bank_store --network bank_ov"+sleeping)
	shop.do(createQuiet + here + "--name shop_aliases --network " +
		"name=a-own,alias=bank_store,alias=tasks.bank_store,alias=bank_store.bank_ov,alias=gone.bank_ov,alias=api.shop.test" + sleeping)
	shop.do(createQuiet + here + "--name shop_host --replicas 0 --label h=shop_host --hostname {{.Service.Labels.h}}" + sleeping)
	f.do("m1", "service update -d --no-resolve-image --network-add a-shared shop_host")
	shop.do("service update -d --no-resolve-image --label-add h=pay.bank.test --replicas 1 shop_host")
	f.do("m1", createQuiet+inShop+here+"--name shop_plain --replicas 0 --network a-shared"+sleeping)
	shop.do("service update -d --no-resolve-image --hostname {{.Service.Name}}-{{.Task.Slot}} --replicas 1 shop_plain")
	for _, service := range []string{"bank_store", "shop_aliases", "shop_host", "shop_plain"} {
		f.running("m1", service, 1)
	}
	f.do("m1", "run -d --name asks --dns 127.0.0.1 --network a-own --network a-shared --network bank_ov busybox:1 sleep 1000")
	answeredBy := func(name string) string {
		_, answer, _ := strings.Cut(f.try("m1", "exec asks nslookup -type=a -timeout=1 -retry=1 "+name+".").out, "Name:")
		for _, network := range []string{"a-own", "a-shared", "bank_ov"} {
			subnet := f.do("m1", "network inspect "+network+" --format", "{{(index .IPAM.Config 0).Subnet}}")
			if strings.Contains(answer, " "+strings.TrimSuffix(subnet, "0/24")) {
				return network
			}
		}
		return "none"
	}
	for _, c := range [][2]string{
		{"api.shop.test", "a-own"}, {"shop_plain-1", "a-shared"}, {"shop_host", "a-shared"}, {"tasks.bank_store.bank_ov", "bank_ov"},
	} {
		f.eventually(c[0]+" is known", func() string { return strings.TrimPrefix(answeredBy(c[0]), c[1]) })
	}
	for name, want := range map[string]string{
		"bank_store": "bank_ov", "tasks.bank_store": "bank_ov", "bank_store.bank_ov": "bank_ov", "gone.bank_ov": "none", "pay.bank.test": "none",
	} {
		if got := answeredBy(name); got != want {
			f.t.Errorf("%s is answered by the network %s, want %s", name, got, want)
		}
	}
	f.do("m1", "rm -f asks")
	f.do("m1", "service rm bank_store shop_aliases shop_host shop_plain")
}

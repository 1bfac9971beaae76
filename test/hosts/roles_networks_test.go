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

	f.do("m1", createQuiet+inShop+"--name shop_fixed --replicas 0 --network bank_ov"+sleeping)
	shop.denied("may not set the label skep.ip", "service update -d --label-add skep.ip=10.0.1.200 shop_fixed")

	short := f.do("m1", "network inspect bank_net --format {{.ID}}")[:8]
	if id := shop.do("network create -d overlay " + short); id != f.do("m1", "network inspect --format {{.ID}} "+short) {
		f.t.Errorf("the name %s leads to the network whose id begins so", short)
	}
	shop.do("network rm " + short)
}

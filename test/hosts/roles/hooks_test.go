package roles

import (
	"fmt"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// specsBehindHooks checks the previous spec of a service, which the API does not show while an update waits for a hook.
func specsBehindHooks(f *fleet.Fleet, shop, _ tenant.Client) {
	const update, hook = "service update -d --no-resolve-image ", "--label-add=skep.hook.pre-update=sleep 1000"
	f.Do("m1", fleet.CreateQuiet+inBank+"--name bank_moving --replicas 0 --host old.bank.test"+sleeping)
	f.Do("m1", update+"--host-rm old.bank.test bank_moving")
	f.Do("m1", update+"--env-add A=b bank_moving", hook)
	shop.Denied("may not use the host name", fleet.CreateQuiet+"--name shop_heir --replicas 0 --host old.bank.test"+sleeping)
	f.Do("m1", "service rm bank_moving")

	// An admin who edits a waiting spec does not adopt its mounts after the client has given it up.
	shop.Do(fleet.CreateQuiet + "--name shop_bait --replicas 0" + sleeping)
	shop.Do(update+"--mount-add src=shop_bait,dst=/h shop_bait", hook)
	var read swarm.Service
	if err := f.Call("m1", "GET", "/services/shop_bait", nil, &read); err != nil {
		f.T.Fatal(err)
	}
	shop.Do("service rollback -d shop_bait")
	delete(read.Spec.Labels, "skep.hook.pre-update")
	err := f.Call("m1", "POST", fmt.Sprint("/services/shop_bait/update?version=", read.Version.Index), read.Spec, nil)
	if err == nil || !strings.Contains(err.Error(), "out of sequence") {
		f.T.Errorf("the client's mount has become the admin's: %v", err)
	}

	// The first rollback gives up the waiting update. A second one that was checked at the same time must not go further.
	shop.Do(fleet.CreateQuiet + "--name shop_twice --replicas 0" + sleeping)
	f.Do("m1", update+"--mount-add type=bind,src=/run/hostonly,dst=/h shop_twice")
	f.Do("m1", "service update -q --no-resolve-image --update-monitor 1ms --mount-rm /h shop_twice")
	api := apiclient.OnSocket(f, shop.Socket)
	for range 10 {
		shop.Do(update+"--env-add A=b shop_twice", hook)
		path := "/services/shop_twice/update?rollback=previous&version=" + shop.Do("service inspect shop_twice --format {{.Version.Index}}")
		var all sync.WaitGroup
		for range 6 {
			all.Go(func() {
				if resp, err := api.Send("POST", path, "{}"); err == nil {
					resp.Body.Close()
				}
			})
		}
		all.Wait()
		if spec := shop.Do("service inspect shop_twice --format", "{{json .Spec.TaskTemplate}}"); strings.Contains(spec, "hostonly") {
			f.T.Fatalf("the service has the host's path again: %s", spec)
		}
	}
	f.Do("m1", "service rm shop_twice")
}

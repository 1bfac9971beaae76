package scenarios

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// operator returns a client of m1 that has the role operate for a stack.
func operator(f *fleet.Fleet, stack string) tenant.Client {
	c := tenant.Of(f, "m1", stack)
	f.Do("m1", "access socket --role operate --stack "+stack+" "+c.Socket)
	return c
}

// The API does not show the previous spec of a service while an update waits for a hook.
func TestRolesHoldForSpecsBehindAHook(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		shop := operator(f, "shop")
		const update, hook = "service update -d --no-resolve-image ", "--label-add=skep.hook.pre-update=sleep 1000"
		f.Do("m1", fleet.CreateQuiet+"-l com.docker.stack.namespace=bank --name bank_moving --replicas 0 --http-host old.bank.test"+boxSleeping)
		f.Do("m1", update+"--http-host-rm old.bank.test bank_moving")
		f.Do("m1", update+"--env-add A=b bank_moving", hook)
		shop.Denied("may not use the host name", fleet.CreateQuiet+"--name shop_heir --replicas 0 --http-host old.bank.test"+boxSleeping)
		f.Do("m1", "service rm bank_moving")

		// An admin who edits a waiting spec does not adopt its mounts after the client has given it up.
		shop.Do(fleet.CreateQuiet + "--name shop_bait --replicas 0" + boxSleeping)
		shop.Do(update+"--mount-add src=shop_bait,dst=/h shop_bait", hook)
		var read swarm.Service
		if err := f.Call("m1", "GET", "/services/shop_bait", nil, &read); err != nil {
			t.Fatal(err)
		}
		shop.Do("service rollback -d shop_bait")
		delete(read.Spec.Labels, "skep.hook.pre-update")
		err := f.Call("m1", "POST", fmt.Sprint("/services/shop_bait/update?version=", read.Version.Index), read.Spec, nil)
		if err == nil || !strings.Contains(err.Error(), "out of sequence") {
			t.Errorf("the client's mount has become the admin's: %v", err)
		}

		// The first rollback gives up the waiting update. A second one that was checked at the same time must not go further.
		shop.Do(fleet.CreateQuiet + "--name shop_twice --replicas 0" + boxSleeping)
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
				t.Fatalf("the service has the host's path again: %s", spec)
			}
		}
		f.Do("m1", "service rm shop_twice")
	})
}

func TestAClientCannotTakeTheHostNamesOfOthers(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const routerLabel = "--label traefik.http.routers."
		shop := operator(f, "shop")
		f.Do("m1", "access enable --name swarm.example.test")
		f.Do("m1", fleet.CreateQuiet+"--name bank_web "+routerLabel+"web.rule=Host(`bank.test`) "+
			routerLabel+"tenants.rule=HostRegexp(`{name}.tenants.bank.test`) skep/whoami")

		shop.Denied("belongs to the dashboard", fleet.CreateQuiet+"--name shop_a --replicas 0 --http-host Swarm.example.test. skep/whoami")
		shop.Denied("--host-name-add a.tenants.bank.test", fleet.CreateQuiet+"--name shop_b --replicas 0 --http-host a.tenants.bank.test skep/whoami")
		shop.Denied("--host-name-add bank.test", fleet.CreateQuiet+"--name shop_c --replicas 0 "+routerLabel+"a.tls.domains[0].main=bank.test skep/whoami")
		f.Refused(1, "belongs to the dashboard", "m1", "service update -d --http-host-add swarm.example.test bank_web")
		unserved := " --replicas 0 " + routerLabel + "r.entrypoints=internal " + routerLabel + "r.rule=Host(`%s`) skep/whoami"
		f.Do("m1", fleet.CreateQuiet+"--name bank_inner"+fmt.Sprintf(unserved, "inner.bank.test"))
		shop.Denied("belongs to another part", fleet.CreateQuiet+"--name shop_e --replicas 0 --http-host inner.bank.test skep/whoami")
		shop.Denied("belongs to another part", fleet.CreateQuiet+"--name shop_f"+fmt.Sprintf(unserved, "bank.test"))
		f.Do("m1", "access create blog --no-context --role operate --stack blog --host-name *.blog.test")
		shop.Denied("the access of another client lists", fleet.CreateQuiet+"--name shop_d --replicas 0 --http-host www.blog.test skep/whoami")
	})
}

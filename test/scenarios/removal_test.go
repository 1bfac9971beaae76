package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// removals returns the stacks that are removed or have a purge.
func removals(t *testing.T, f *fleet.Fleet) (all []skepapi.RemovedStack) {
	t.Helper()
	if err := f.Call("m1", "GET", "/skep/removals", nil, &all); err != nil {
		t.Fatal(err)
	}
	return all
}

func TestNoCommitBringsARemovedStackBack(t *testing.T) {
	for name, remove := range map[string]func(shop){
		"stack rm": func(s shop) {
			contains(s.t, s.Try("m1", "stack rm shop").Err, "the data in 2 volumes", "skep stack resume shop", "skep stack rm --purge shop")
		},
		"service rm": func(s shop) { s.Do("m1", "service rm shop_db shop_web shop_worker shop_migrate") },
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, "m1", func(s shop) {
				s.addBackupTarget()
				s.follow(release{version: 1})
				s.runs(1, 1)

				s.push(release{version: 2}.String()) // it is being built during the removal
				remove(s)
				time.Sleep(time.Minute)
				s.push(release{version: 3}.String())
				time.Sleep(5 * time.Minute)

				s.OutputIs("", "m1", "service ls -q")
				s.equal(s.migrations(), []int{1})
				if got := removals(s.t, s.Fleet); len(got) != 1 || !s.source().Follow.Paused {
					s.t.Fatalf("the removed stacks are %+v, and the source is %+v", got, s.source().Follow)
				}

				s.resume()
				s.runs(3, 1, 3)
				s.equal(removals(s.t, s.Fleet), []skepapi.RemovedStack{})
			})
		})
	}
}

func TestRemovingAStackEndsItsFirstBuild(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.repository.Push(release{version: 1}.String())
		source := skepapi.FollowRequest{FollowSpec: cluster.FollowSpec{URL: s.repository.URL, PushersAreAdmins: true}}
		if err := s.Call("m1", "POST", "/skep/stacks/shop/follow", source, nil); err != nil {
			t.Fatal(err)
		}

		s.Do("m1", "stack rm shop")
		time.Sleep(5 * time.Minute)
		s.OutputIs("", "m1", "service ls -q")
	})
}

const idleSite = `services: {web: {image: busybox, command: sleep 1d, expose: [80], deploy: {replicas: 0}}}`

func TestARemovedStackTakesBackTheHostNamesThatAreStillFree(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const rival = fleet.CreateQuiet + "--replicas 0 --http-port 80 --name "
		deploy := "stack deploy --resolve-image never -c " + f.File(idleSite) + " shop"
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "stack seal shop --image busybox --host-name shop.test --host-name pay.test")
		site := skepapi.ValuesChange{Site: &cluster.StackSite{HostName: "shop.test", Service: "web", Port: 80}}
		if err := f.Call("m1", "POST", "/skep/stacks/shop/values", site, nil); err != nil {
			t.Fatal(err)
		}
		f.Do("m1", deploy)
		f.Refused(1, "has its host name pay.test", "m1", rival+"pay --http-host pay.test busybox")

		f.Do("m1", "stack rm shop")
		f.Do("m1", rival+"pay --http-host pay.test busybox")
		again := f.Try("m1", deploy)
		contains(t, again.Out+again.Err, "no longer has the host name pay.test")
		f.Says("shop.test", "m1", "service inspect shop_web")
		if seals := f.Do("m1", "stack seal"); strings.Contains(seals, "pay.test") || !strings.Contains(seals, "shop.test") {
			t.Errorf("the seals are:\n%s", seals)
		}

		f.Do("m1", "stack rm shop")
		f.Do("m1", "stack seal wiki --host-name shop.test")
		operator(f, "shop").Denied("which the seal must have", rival+"shop_thief --http-host shop.test busybox")
		f.Do("m1", deploy)
		if spec := f.Do("m1", "service inspect shop_web"); strings.Contains(spec, "shop.test") {
			t.Errorf("the stack has a host name of another one:\n%s", spec)
		}
	})
}

func TestAnAddedHostNameTakesThePlaceOfALostOne(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		deploy := "stack deploy --resolve-image never -c " + f.File(idleSite) + " shop"
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "stack set shop --http-service web:80 --host-name first.test --host-name second.test")
		f.Do("m1", deploy)
		own, added := "first.test", "second.test"
		if valuesOf(t, f, "shop").Site.HostName == added {
			own, added = added, own
		}

		f.Do("m1", "stack rm shop")
		f.Do("m1", fleet.CreateQuiet+"--replicas 0 --http-port 80 --name rival --http-host "+own+" busybox")
		f.Do("m1", deploy)
		if spec := f.Do("m1", "service inspect shop_web"); strings.Contains(spec, own) || !strings.Contains(spec, added) {
			t.Errorf("want only %s in:\n%s", added, spec)
		}
	})
}

func TestAClientStopsOnlyTheDeploysOfItsOwnSealedStack(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.follow(release{version: 1})
		s.runs(1, 1)

		for _, stack := range []string{"wiki", "shop"} {
			operator(s.Fleet, stack).Answers(200, "POST", "/skep/stacks/shop/remove", "{}")
			s.equal(s.source().Follow.Paused, false)
		}

		s.Do("m1", "stack seal blog --image busybox")
		s.Do("m1", "stack set blog TITLE=news")
		s.Do("m1", "stack deploy --resolve-image never blog -c", s.File(idleSite))
		blogger := operator(s.Fleet, "blog")
		contains(t, blogger.Try("stack rm blog").Err, "keeps 1 value, its seal")
		s.Do("m1", "stack rm shop")
		if list := blogger.Answers(200, "GET", "/skep/removals", ""); !strings.Contains(list, "blog") || strings.Contains(list, "shop") {
			t.Errorf("the client's removed stacks are %s", list)
		}
		blogger.Answers(403, "POST", "/skep/stacks/blog/restore-values", "{}")
	})
}

func TestTheDashboardRemovesAndPurgesAStack(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		s.addBackupTarget()
		s.follow(release{version: 1})
		s.runs(1, 1)

		b := browser.Dashboard(s.Fleet, "m1", "root", "--role admin")
		b.Open("/ui/stacks/shop/settings")
		b.Change("Remove", "Following git is paused", "Remove")
		b.Open("/ui/stacks")
		b.Row("shop", "removed")
		b.Open("/ui/stacks/shop")
		b.Sees("host names are free")
		b.Open("/ui/stacks/shop/backups")
		b.Sees("shop_data", "shop_journal")
		b.Lacks("keeps no data")

		b.Open("/ui/stacks/shop/settings")
		b.Sees("Resume")
		b.Change("Purge", "shop_journal", "Remove all of this for good")
		s.isPurged()
	})
}

package scenarios

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestTheAdviceForAnotherStacksNetworkWorksInASeal(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const web = "services: {web: {image: busybox, command: sleep 1d"
		const deploy = "stack deploy --resolve-image never shop -c"
		f.Do("m1", "stack deploy bank -c", f.File("services: {db: {image: busybox, command: sleep 1d}}"))
		f.Do("m1", "stack seal shop --image busybox")
		colleague := operator(f, "shop")
		colleague.Denied("stack seal STACK --service NAME:PORT", deploy,
			f.File(web+", networks: [default, bank_default]}}\nnetworks: {bank_default: {external: true}}"))
		colleague.Denied("is outside of it", "stack seal shop --service bank_db:5432")

		colleague.Do(deploy, f.File(web+"}}"))
		f.Says("Replacing the tasks of shop_web", "m1", "stack seal shop --service bank_db:5432 --address [fd00::7]:25")
		f.Says("bank_db:5432 [fd00::7]:25", "m1", "stack seal")
		f.Do("m1", "stack rm --detach=false bank")
		f.Prints("m1", "stack seal", "the allowed connection to bank_db:5432 is closed")
		f.Running("m1", "shop_web", 1)
	})
}

func TestAnAllowListThatAdmitsASealedStackIsNamed(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const list = "traefik.http.middlewares.office.ipallowlist.sourcerange="
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "service create -d --name wiki -l traefik.enable=true -l traefik.http.routers.wiki.rule=Host(`wiki.test`) "+
			"-l traefik.http.routers.wiki.middlewares=office -l traefik.http.services.wiki.loadbalancer.server.port=80 -l "+
			list+"172.16.0.0/12 busybox sleep 1d")
		f.Says("its tasks pass the allow list of service wiki", "m1", "stack seal shop")
		f.Says("the tasks of sealed stacks pass its allow list", "m1", "service update -d --label-add "+list+f.IP("m1")+"/24 wiki")
		if r := f.Try("m1", "service update -d --label-add "+list+"192.0.2.0/24 wiki"); r.Exit != 0 || r.Err != "" {
			t.Errorf("with a range that has no node: %+v", r)
		}
	})
}

func TestAClosingDoorIsAnnouncedAndShown(t *testing.T) {
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		f.Do("m1", deployLocal+f.File(sleeper)+" bank")
		f.Do("m1", "stack seal shop --image busybox --service bank_web:5432 --address 10.0.5.7:25 --address 10.0.6.0/24")
		f.Do("m1", deployLocal+f.File(sleeper)+" shop")
		b.Open("/ui/stacks/shop/settings")
		b.Sees("Allowed connections", "bank_web:5432", "10.0.5.7:25", "10.0.6.0/24 at all ports")
		b.Lacks("is closed")

		f.Says("the stack shop loses its connection to bank_web:5432", "m1", "stack rm --detach=false bank")
		b.Open("/ui/stacks/shop/settings")
		b.Sees("bank_web:5432 is closed")
	})
}

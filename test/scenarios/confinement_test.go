package scenarios

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/machines"
	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const (
	sleeper   = "services: {web: {image: busybox, command: sleep 1d, stop_signal: KILL}}"
	hasNoSeal = "wiki has no seal"
)

func TestUnsealingFreesNoSocket(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		deploy := deployLocal + f.File(sleeper) + " wiki"
		older := operator(f, "wiki")
		f.Do("m1", "stack seal wiki --image busybox")
		older.Do(deploy)

		contains(t, f.Do("m1", "stack unseal wiki"), "skep access update "+older.Socket+" --unconfine")
		for _, line := range []string{deploy, "service ls", "image ls", "service logs wiki_web"} {
			older.Denied(hasNoSeal, line)
		}
		f.Says("stack wiki (sealed only)", "m1", "access ls")

		f.Do("m1", "stack seal wiki")
		older.Do("service logs wiki_web")
		f.Refused(1, "stack unseal wiki", "m1", "access update --unconfine "+older.Socket)

		// What the client has written stays in use.
		f.Do("m1", "stack unseal wiki")
		f.Do("m1", deployLocal+f.File(strings.Replace(sleeper, "1d", "2d", 1))+" wiki")
		f.Do("m1", "stack rollback wiki 1")

		f.Do("m1", "access update --unconfine "+older.Socket)
		older.Do("service logs wiki_web")
	})
}

func TestUnsealingFreesNoGrant(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "stack seal shop --image busybox")
		f.Do("m1", deployLocal+f.File(sleeper)+" shop")
		f.Do("m1", deployLocal+f.File(sleeper)+" wiki")
		b := browser.Dashboard(f, "m1", "both", "--role logs --stack wiki --stack shop")
		f.Do("m1", "stack seal wiki")
		f.Says("stack wiki, stack shop (sealed only)", "m1", "access ls")
		f.Do("m1", "access create --no-context --role operate --stack wiki --stack shop ci")
		b.Open("/ui/services")
		b.Sees("wiki_web", "shop_web")

		contains(t, f.Do("m1", "stack unseal wiki"), "until it is sealed again: both, ci\n", "skep access update ci --unconfine")
		b.Open("/ui/services")
		b.Sees("shop_web")
		if b.Has("wiki_web") {
			t.Errorf("the client still sees the stack: %v", b)
		}

		f.Refused(1, "(rule 7)", "m1", "access update ci --unconfine")
		f.Do("m1", "access update both --unconfine")
		b.Open("/ui/services")
		b.Sees("wiki_web", "shop_web")
	})
}

func TestAStackKeepsItsSealWhileAConfinedClientDeploys(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const slow = `services: {web: {image: busybox, command: sleep 1d, stop_signal: KILL, healthcheck: {test: "false", start_period: 1h}}}`
		f.Do("m1", "stack seal wiki --image busybox")
		operator(f, "wiki").Do(deployLocal + f.File(slow) + " --detach wiki")

		f.Refused(1, "is deploying the stack wiki", "m1", "stack unseal wiki")
	})
}

func TestADiscardedDraftRemovesOnlyItsOwnSeal(t *testing.T) {
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		repository := machines.NewRepository(t)
		repository.PushFiles(map[string]string{"compose.yaml": sleeper})
		begin := func(name string) {
			b.Open("/ui/follow")
			b.Fill("Repository", repository.URL, "Name", name)
			b.Press("Read the repository")
			b.Sees("Discard")
		}

		f.Do("m1", "stack seal wiki")
		colleague := operator(f, "wiki")
		begin("wiki")
		b.Change("Discard", "Its seal stays", "Discard")
		f.Says("wiki", "m1", "stack seal")
		colleague.Do("service ls")

		begin("blog")
		colleague = operator(f, "blog")
		b.Change("Discard", "Its seal is removed", "Discard")
		colleague.Denied("blog has no seal", "service ls")

		begin("shop")
		f.Do("m1", "stack seal shop --port 8080")
		b.Change("Discard", "Its seal stays", "Discard")
	})
}

func TestAPurgeFreesNoClient(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "access enable")
		f.Do("m1", "access create --no-context --role operate --stack wiki ci")
		colleague := operator(f, "wiki")
		f.Do("m1", "stack seal wiki --image busybox")
		colleague.Do(deployLocal + f.File(sleeper) + " wiki")

		f.Do("m1", "stack rm --purge --yes --detach=false wiki")
		f.Prints("m1", "stack seal", "No stack is sealed")
		colleague.Denied(hasNoSeal, "service ls")
		if list := f.Do("m1", "access ls"); strings.Count(list, "stack wiki (sealed only)") != 2 {
			t.Errorf("the grant and the socket are not both confined:\n%s", list)
		}
	})
}

func TestOnlyAnAdminGivesASealedStackTheSwarmsAddress(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const site = "services: {web: {image: busybox, command: sleep 1d, expose: ['3000'], deploy: {replicas: 0}}}\n"
		asks, silent := deployLocal+f.File("x-skep: {site: web}\n"+site)+" ", deployLocal+f.File(site)+" "
		address := f.IP("m1")
		hasHost := func(stack, want string) {
			t.Helper()
			f.OutputIs(want, "m1", "service inspect "+stack+"_web -f", `{{index .Spec.Labels "skep.http.host"}}`)
		}
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "stack seal wiki --image busybox")
		colleague := operator(f, "wiki")

		r := colleague.Try(asks + "wiki")
		contains(t, r.Out+r.Err, "gets no URL", "skep stack seal wiki --host-name "+address)
		colleague.Denied("the seal must have the host name", "stack set wiki --host-name "+address)
		colleague.Send("POST", "/skep/stacks/wiki/values", `{"UseDefaultHost": true}`)
		if seals := f.Do("m1", "stack seal"); strings.Contains(seals, address) {
			t.Errorf("the client has taken the address: %s", seals)
		}

		f.Do("m1", asks+"wiki")
		colleague.Do(asks + "wiki")
		hasHost("wiki", address)

		f.Do("m1", "stack rm --detach=false wiki")
		f.Do("m1", asks+"shop")
		hasHost("shop", address)

		// A name below the gateway's domain is the stack's own, until an admin removes it.
		f.Do("m1", "gateway update --domain apps.test")
		colleague.Do(asks + "wiki")
		hasHost("wiki", "wiki.apps.test")
		colleague.Do(silent + "--yes wiki")
		f.Do("m1", "stack seal wiki --host-name-rm wiki.apps.test")
		f.Says("an admin has removed its default host name", "m1", asks+"wiki")
		colleague.Do(asks + "wiki")
		hasHost("wiki", "")
	})
}

func TestOnlyAnAdminOpensLinkLocalAddresses(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		deploy := deployLocal + f.File(`services: {web: {image: busybox, command: sleep 1d, labels: {skep.link-local: "true"}}}`)
		f.Do("m1", "stack seal wiki --image busybox")

		operator(f, "shop").Denied("the label skep.link-local", deploy+" shop")
		operator(f, "wiki").Denied("the label skep.link-local", deploy+" wiki")
		f.Refused(1, "the label skep.link-local", "m1", deploy+" wiki")
		f.Do("m1", deploy+" shop")
	})
}

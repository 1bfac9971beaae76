package scenarios

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/command"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// deployShop returns the command that deploys the stack shop, whose only service runs a program.
func deployShop(f *fleet.Fleet, program string) string {
	return deployLocal + f.File(fmt.Sprintf(`services: {a: {image: busybox, init: true, command: %q,
  deploy: {restart_policy: {delay: 100ms}, update_config: {monitor: 8s}}}}`, program)) + " shop"
}

func TestFailedDeploysAreNotTakenForGood(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", deployShop(f, "sleep 1d"))
		f.Refused(2, "non-zero exit", "m1", deployShop(f, "false"))
		const crash = "sh -c 'sleep 1; exit 3'" // it runs most of the time
		f.Refused(2, "non-zero exit (3)", "m1", deployShop(f, crash))
		f.Refused(2, "non-zero exit (3)", "m1", deployShop(f, crash)) // the same file again

		f.Says("nothing had to change", "m1", "stack rollback shop") // as a script does after a failure
		f.Prints("m1", "status", "revision 6: service shop_a")
		want := "8 back to 5\n7 back to 5\n6 (failed) a: args\n5 back to 3\n4 (failed) a: args\n3 back to 1\n2 (failed) a: args\n1 a is new"
		if got := f.Do("m1", "stack history shop --format", "{{.Revision}} {{.Changes}}"); strings.ReplaceAll(got, "command", "args") != want {
			t.Errorf("history:\n%s\nwant:\n%s", got, want)
		}
		f.Refused(1, "equal the last", "m1", "stack rollback shop")

		f.Do("m1", deployShop(f, "false")+" --detach")
		f.Prints("m1", "stack history shop --format {{.Revision}}{{.Changes}}", "9(failed)")
	})
}

func TestACrashWithinTheMonitorPeriodFailsADeploy(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", deployShop(f, "sleep 1d"))
		f.Refused(2, "non-zero exit (7)", "m1", deployShop(f, "sh -c 'sleep 3; exit 7'"))
	})
}

func TestADeployIgnoresAFailingServiceThatItsFileLacks(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "service create -d --no-resolve-image --name shop_old -l com.docker.stack.namespace=shop --restart-delay 100ms busybox false")
		f.Says("Stack shop serves", "m1", deployShop(f, "sleep 1d")+" --timeout 1m")
	})
}

func TestAnInterruptedDeployGoesOn(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		file := f.File(`services: {a: {image: busybox, command: sleep 1d, healthcheck: {test: "false", start_period: 1h}}}`)
		ctx, interrupt := context.WithCancel(t.Context())
		_, wait := command.StartContext(ctx, f, "m1", deployLocal+file+" slow")
		f.Prints("m1", "ps", "slow_a")
		interrupt()
		command.EndsWith(f, wait, 143, "")
		f.Says("(starting) a is new", "m1", "stack history slow")
	})
}

func TestAnInterruptedServiceCreateSaysSo(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		ctx, interrupt := context.WithCancel(t.Context())
		_, wait := command.StartContext(ctx, f, "m1", "service create --name c --constraint node.labels.x==y busybox")
		f.Prints("m1", "service ps c", "suitable")
		interrupt()
		command.EndsWith(f, wait, 143, "Interrupted.")
	})
}

func TestAnUpdateThatIgnoresFailuresFails(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "service create --no-resolve-image --name b --init busybox sleep 1d")
		f.Refused(2, "non-zero exit (1)", "m1", "service update --no-resolve-image --update-failure-action continue --args false b")
		f.Do("m1", "service create --no-resolve-image --name d --init busybox sleep 1d")
		f.Refused(2, "0 of 1 new tasks run, and 1 of the previous version", "m1",
			"service update --no-resolve-image --update-order start-first --update-failure-action continue --restart-delay 100ms --init=false --entrypoint /none d")
	})
}

func TestAnUpdateThatAnotherClientUndoesFails(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "service create -d --name d busybox sleep 1d")
		_, wait := command.Start(f, "m1", "service update --constraint-add node.labels.x==y d")
		f.Prints("m1", "service ps d", "suitable")
		time.Sleep(time.Second)
		f.Do("m1", "service update -d --constraint-rm node.labels.x==y d")
		command.EndsWith(f, wait, 2, "changed again meanwhile")
	})
}

func TestAFailedDeployNamesItsFilesAndPorts(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		r := f.Try("m1", deployLocal+f.File(`services: {web: {image: busybox, command: sh -c 'exit 3', ports: ["81:80"]}}`)+" shop")
		contains(t, r.Err, "non-zero exit (3)", "Files: ", "New public ports: 81/tcp")
	})
}

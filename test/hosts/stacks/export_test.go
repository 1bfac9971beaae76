//go:build root

package stacks

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

const deployLoaded = "stack deploy --resolve-image never -c "

// TestExportsRun deploys exported files: that of a stack with Docker 20.10, and that of a service with skep.
func TestExportsRun(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	f.Do("m1", deployLoaded+"testdata/export/lost.yml --detach shop")
	file := f.File(f.Do("m1", "stack export shop --save-configs "+t.TempDir()))
	f.Do("m1", "service rm shop_web shop_agent")
	if r := f.Shell("m1", fleet.Built("docker-debian")+" "+deployLoaded+file+" shop"); r.Exit != 0 {
		t.Fatalf("%+v", r)
	}
	f.Running("m1", "shop_web", 1)
	f.Running("m1", "shop_agent", 1)
	exportsSingleService(f)
}

// exportsSingleService puts a service into a stack, as the notes of its export say.
func exportsSingleService(f *fleet.Fleet) {
	f.T.Helper()
	f.Do("m1", "service create -d --no-resolve-image --name db --init --network shop_back --group 44 --dns-option ndots:2 "+
		"--mount src=rows,dst=/rows --env B=1 --env A=$2 --publish 8091:80 busybox:1 sleep 1000")
	f.Do("m1", "exec "+f.Container(f.Running("m1", "db", 1)[0])+" touch /rows/first")
	f.Refused(1, "no such stack or service: nothing", "m1", "stack export nothing")
	f.Refused(1, "are not in the same stack", "m1", "stack export db shop_web")
	f.Says("Run 'service rm db' first", "m1", "stack export db")
	file := f.File(f.Do("m1", "stack export db"))
	f.Do("m1", "service rm db")
	f.Do("m1", deployLoaded+file+" --detach own")
	script := "ls /rows; echo $A; id -G; grep -o ndots:2 /etc/resolv.conf"
	if got := f.Do("m1", "exec "+f.Container(f.Running("m1", "own_db", 1)[0])+" sh -c", script); got != "first\n$2\n0 44\nndots:2" {
		f.T.Errorf("the new task has\n%s", got)
	}
}

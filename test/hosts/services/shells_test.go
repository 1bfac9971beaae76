//go:build root

package services

import (
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestCommandsInDebiansShell runs lines as Procfiles and Dockerfiles have them.
func TestCommandsInDebiansShell(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("dash", "m1")

	f.Step("programs get the stop signal", stopBelowShells)
	f.Step("a one-off command runs instead of the line", func(f *fleet.Fleet) {
		f.CLI = "skep"
		f.Do("m1", fleet.CreateQuiet+"--name release --replicas 0 --entrypoint", "sh -c 'echo line'", "dash")
		f.OutputIs("typed", "m1", "service run release sh -c", "echo typed")
		f.OutputIs("line", "m1", "service run release")
	})
	f.Step("a server at the address of its host name is told why it fails", func(f *fleet.Fleet) {
		f.CLI = "skep"
		f.Do("m1", "gateway enable --no-acme")
		file := f.File(`services: {web: {image: dash, stop_grace_period: 0s, command: [sh, -c, "httpd -f -p $$(hostname -i):3000"],
			deploy: {labels: {skep.http.host: next.test, skep.http.port: 3000, skep.http.tls: local}}}}`)
		f.Refused(2, "HOSTNAME=0.0.0.0", "m1", "stack deploy --resolve-image never -c "+file+" next")
	})
}

func stopBelowShells(f *fleet.Fleet) {
	const worker = `sh -c 'trap "sleep 0.3; echo ended; exit" TERM; echo ready; sleep 1d & wait'`
	const line = worker + " && echo next"

	const create = "service create -d -q --no-resolve-image --stop-grace-period 1m --name "
	f.Do("m1", create+"bare dash sh -c", line)
	f.Do("m1", create+"init --init dash sh -c", line)
	f.Do("m1", "run -d --name plain --network none dash sh -c", line)

	for _, service := range []string{"bare", "init"} {
		id := f.Container(f.Running("m1", service, 1)[0])
		f.Prints("m1", "logs "+id, "ready")
		f.Do("m1", "service update -d --no-resolve-image --force "+service)
		f.Prints("m1", "inspect -f {{.State.Status}} "+id, "exited")
		f.OutputIs("143", "m1", "wait "+id)
		f.OutputIs("ready\nended", "m1", "logs "+id)
	}

	f.Prints("m1", "logs plain", "ready")
	f.Do("m1", "stop -t 1 plain")
	f.OutputIs("137", "m1", "wait plain")
	f.OutputIs("ready", "m1", "logs plain")
}

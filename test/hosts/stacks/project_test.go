//go:build root

package stacks

import (
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// deployProject names neither a file nor a stack. The nodes have the images, and no registry is asked.
const deployProject = "skep stack deploy --resolve-image never --timeout 3m"

// projectNodes are the nodes of the swarms to which projects are deployed. The first gets the commands.
var projectNodes = []string{"n1", "n2", "n3"}

// hide gives each machine an empty folder of its own in place of dir. Otherwise machines see the files of the test.
func hide(f *fleet.Fleet, dir string, machines ...string) {
	for _, m := range machines {
		f.Inside(m, "mount --bind $(mktemp -d -p "+filepath.Join(f.Root, m)+") "+dir) // a tmpfs would not count as data
	}
}

// project is a folder with a Compose project, in which a user types commands for the engine of one machine.
type project struct {
	f            *fleet.Fleet
	dir, machine string
}

// try runs a shell script in the folder. The user's home is the folder "home" beside it.
func (p project) try(script string) fleet.Result {
	p.f.T.Helper()
	home := filepath.Join(p.dir, "../home")
	env := []string{"DOCKER_HOST=unix://" + p.f.Socket(p.machine), "HOME=" + home, "DOCKER_CONFIG=" + home + "/.docker"}
	r := p.f.Exec(env, "sh", "-ec", `cd "$0"; PATH=$1:$PATH; `+script, p.dir, filepath.Dir(fleet.SkepBin()))
	p.f.LogCommand(p.machine+" $ "+script, r)
	return r
}

// do runs a script that must succeed, and returns its output and its warnings.
func (p project) do(script string) string {
	p.f.T.Helper()
	return p.expect(0, "", script)
}

// expect is like do, for a script that must exit with a code and print the words.
func (p project) expect(exit int, words, script string) string {
	p.f.T.Helper()
	r := p.try(script)
	if r.Exit != exit || !strings.Contains(r.Out+r.Err, words) {
		p.f.T.Fatalf("%s $ %s: exit %d, want %d and %q in:\n%s%s", p.machine, script, r.Exit, exit, words, r.Out, r.Err)
	}
	return strings.TrimSpace(r.Out + r.Err)
}

// taskIDs returns the tasks of services that should run.
func taskIDs(f *fleet.Fleet, services string) string {
	f.T.Helper()
	return f.Do("n1", "service ps -q --filter desired-state=running "+services)
}

//go:build root

package gateway

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// writePages is a shell line that writes a first page with 30 links, and their pages.
const writePages = `mkdir /www; cd /www; for n in $$(seq 30); do ` +
	`echo $$n >$$n.html; echo "<a href=/$$n.html>$$n</a>" >>index.html; done; `

// crashes are shell lines of sites that end before they listen, or soon after.
var crashes = []string{
	"exit 1",
	"sleep 0.3; exit 1",
	"sleep 2.2; exit 1",
	writePages + "httpd; sleep 0.2; exit 1",
	writePages + "httpd; sleep 2; exit 1",
}

// deployLine deploys a stack whose service runs a shell line. rest has more fields of the service.
func deployLine(f *fleet.Fleet, stack, line, rest string) fleet.Result {
	file := fmt.Sprintf("services: {web: {image: busybox, init: true, command: [sh, -c, %q], %s}}", line, rest)
	return f.Try("manager1", "stack deploy --resolve-image never -c "+f.File(file)+" "+stack)
}

// spin keeps each core busy with two more processes until the test ends.
func spin(t *testing.T) {
	for range 2 * runtime.NumCPU() {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", "while :; do :; done")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context has killed it
	}
}

// TestTheExitCodeSaysWhetherASiteWorks deploys sites that crash, and good versions of sites that have visitors. With
// SKEP_LONG those are 100 and 200 deploys, on a machine whose cores are busy.
func TestTheExitCodeSaysWhetherASiteWorks(t *testing.T) {
	crashing, crashRounds := len(crashes), 1 // stacks side by side, and the deploys of each
	good, goodRounds := 1, 2
	if os.Getenv("SKEP_LONG") == "" {
		fleet.Parallel(t)
	} else {
		fleet.Alone(t)
		crashing, crashRounds = 10, 10
		good, goodRounds = 5, 40
		spin(t)
	}

	f := fleet.New(t, "manager1", "worker1")
	f.Timeout = 10 * time.Minute
	f.Swarm([]string{"manager1"}, []string{"worker1"})
	f.Load("busybox", "manager1", "worker1")
	f.Do("manager1", "gateway enable --no-acme")

	var stacks sync.WaitGroup
	for i := range crashing {
		stacks.Go(func() { deployCrashes(f, i, crashRounds) })
	}
	for i := range good {
		stacks.Go(func() { deployGoodVersions(f, fmt.Sprint("good", i), goodRounds) })
	}
	stacks.Wait()
}

func siteFields(stack string) string {
	return "deploy: {labels: {skep.http.host: " + stack + ".test, skep.http.port: '80', skep.http.tls: 'off'}}"
}

func deployCrashes(f *fleet.Fleet, worker, rounds int) {
	for round := range rounds {
		stack, line := fmt.Sprintf("crash%d-%d", worker, round), crashes[(worker+round)%len(crashes)]
		if r := deployLine(f, stack, line, siteFields(stack)); r.Exit != 2 {
			f.T.Errorf("%s: %+v", line, r)
		}
		f.Try("manager1", "stack rm "+stack)
	}
}

func deployGoodVersions(f *fleet.Fleet, stack string, rounds int) {
	deploy := func(version int) {
		line := fmt.Sprint(writePages, "echo ", version, " >version; exec httpd -f")
		if r := deployLine(f, stack, line, siteFields(stack)); r.Exit != 0 || !strings.Contains(r.Out, "serves") {
			f.T.Errorf("version %d of %s: %+v", version, stack, r)
		}
	}

	deploy(0)
	traffic := visitors.Start(f, "http://"+stack+".test/", "manager1", "worker1")
	for round := range rounds {
		deploy(round + 1)
	}

	traffic.Stop().WantNoFailure(f.T, "during the deploys of "+stack)
	r := f.Try("manager1", "stack history --format {{.Cause}} "+stack)
	if r.Exit != 0 || strings.Contains(r.Out, "rollback") {
		f.T.Errorf("the history of %s: %+v", stack, r)
	}
}

func TestAVersionThatListensElsewhereIsRolledBack(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "manager1")
	f.Swarm([]string{"manager1"}, nil)
	f.Load("busybox", "manager1")

	for i, mode := range []string{"ingress", "host"} {
		port := 8080 + i
		ports := fmt.Sprintf("ports: [{target: 80, published: %d, mode: %s}]", port, mode)
		page := visitors.Visitor{URL: fmt.Sprintf("http://any.test:%d/", port), NewConnections: true}

		r := deployLine(f, mode, writePages+"exec httpd -f", ports)
		if r.Exit != 0 || !strings.Contains(r.Out, "serves") {
			t.Fatalf("%s: %+v", mode, r)
		}

		// Whether the host name's address is one that the port leads to depends on the task's networks.
		r = deployLine(f, mode, writePages+"exec httpd -f -p $$(hostname -i):80", ports)
		t.Logf("%s: exit code %d: %s", mode, r.Exit, r.Err)
		if r.Exit != 0 && !strings.Contains(r.Err, fmt.Sprint("the published port ", port, " accepts no connections")) {
			t.Errorf("%s: %+v", mode, r)
		}
		page.Await(f, "manager1", http.StatusOK)
	}
}

//go:build root

package services

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestTasksOnOtherNodes types the commands for containers on managers, for a task that runs on a worker:
// through the leader and through a follower.
func TestTasksOnOtherNodes(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "m2", "w1")
	f.Swarm([]string{"m1", "m2"}, []string{"w1"})
	f.Load("busybox", "w1")
	f.Do("m1", "service create --detach --name web --constraint node.hostname==w1 --hostname box busybox sh -c",
		"mkdir /www; echo hello >/www/index.html; httpd -p 127.0.0.1:80 -h /www; while :; do echo tick; sleep 1; done")
	f.Running("m1", "web", 1)
	fleet.BothCLIs(t, func(t *testing.T, cli string) {
		g := f.In(t)
		g.CLI = cli
		for _, m := range []string{"m1", "m2"} {
			commandsFor(g, m)
		}
	})
	task := f.Do("m1", "service ps -q web")
	if name, line := f.Do("m2", "exec "+task[:12]+" hostname"), f.Do("m2", "logs --tail 1 "+task); name != "box" || line != "tick" {
		t.Errorf("by the id of the task: exec prints %q, logs %q", name, line)
	}
	portForward(f)
	dies(f)
}

func commandsFor(f *fleet.Fleet, machine string) {
	for _, c := range []struct{ line, want string }{
		{`$CLI exec web.1 hostname`, "box\n"},
		{`$CLI exec web.1 sh -c 'exit 3'; echo $?`, "3\n"},
		{`seq 200000 | $CLI exec -i web.1 tail -n 1`, "200000\n"},
		{`script -qec "$CLI exec -it web.1 sh -c 'test -t 0 && hostname'" /dev/null </dev/null | tr -d '\r^@'` /* script may echo the end of its input */, "box\n"},
		{`d=$(mktemp -d); seq 500000 >$d/a; $CLI cp -q $d/a web.1:/tmp/a; $CLI cp -q web.1:/tmp/a $d/b; cmp $d/a $d/b && echo same; rm -r $d`, "same\n"},
		{`$CLI logs --tail 1 web.1`, "tick\n"},
		{`$CLI logs -f --tail 1 web.1 | head -n 2`, "tick\ntick\n"},
		{`$CLI attach --no-stdin --sig-proxy=false web.1 | head -n 1`, "tick\n"},
		{`$CLI top web.1 | grep -c 'httpd.* -h /www$'`, "1\n"},
		{`$CLI stats --no-stream --format '{{.Name}}' web.1 | cut -d . -f 1,2`, "web.1\n"},
		{`$CLI inspect -f '{{.State.Status}}' web.1`, "running\n"},
		{`$CLI exec web.2 true; echo $?`, "1\n"},
	} {
		if r := f.Shell(machine, c.line); r.Out != c.want {
			f.T.Errorf("%s on %s: %s\n%q, want %q\n%s", f.CLI, machine, c.line, r.Out, c.want, r.Err)
		}
	}
}

// portForward reaches a program that listens on the localhost of a container, and the next task when the first
// one has ended.
func portForward(f *fleet.Fleet) {
	cmd := exec.Command(fleet.SkepBin(), "port-forward", "web", ":80")
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+f.Socket("m2"))
	out, err := cmd.StdoutPipe()
	if err != nil {
		f.T.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		f.T.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
		if code := cmd.ProcessState.ExitCode(); code != 130 {
			f.T.Errorf("port-forward ended with %d", code)
		}
	}()
	line, err := bufio.NewReader(out).ReadString('\n')
	var addr string
	if _, scanErr := fmt.Sscanf(line, "Forwarding %s to port 80 of web.1", &addr); scanErr != nil {
		f.T.Fatalf("%q, %v", line, err)
	}
	answers := func() string {
		if got, err := webclient.Get(addr); got != "hello" {
			return fmt.Sprint(got, err)
		}
		return ""
	}
	f.Eventually("the task answers", answers)
	f.Do("m1", "rm -f web.1")
	f.Eventually("the next task answers", answers)
}

// dies cuts the power of the worker while clients are connected to its task.
func dies(f *fleet.Fleet) {
	ended := make(chan fleet.Result)
	lines := []string{"m1 $CLI exec web.1 sleep 1001", "m2 $CLI exec web.1 sleep 1002", "m2 $CLI logs -f --tail 1 web.1"}
	for _, line := range lines {
		machine, line, _ := strings.Cut(line, " ")
		go func() { ended <- f.Shell(machine, line) }()
	}
	f.Eventually("both commands run", func() string {
		r := f.Shell("m1", "$CLI top web.1")
		if !strings.Contains(r.Out, "sleep 1001") || !strings.Contains(r.Out, "sleep 1002") {
			return r.Out + r.Err
		}
		return ""
	})
	f.Skep("machine", "kill", "w1")
	for range lines {
		if r := <-ended; r.Exit == 0 || r.Err == "" {
			f.T.Errorf("a command on a lost node: exit %d, %q, %q", r.Exit, r.Out, r.Err)
		}
	}
	f.Eventually("the node is named", func() string {
		if r := f.Shell("m2", "$CLI exec web.1 true"); r.Exit == 0 || !strings.Contains(r.Err, "is not available") {
			return r.Err
		}
		return ""
	})
}

package hosts

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestTasksOnOtherNodes types the commands for containers on managers, for a task that runs on a worker:
// through the leader and through a follower.
func TestTasksOnOtherNodes(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "m2", "w1")
	f.swarm([]string{"m1", "m2"}, []string{"w1"})
	f.load("busybox", "w1")
	f.do("m1", "service create --detach --name web --constraint node.hostname==w1 --hostname box busybox sh -c",
		"mkdir /www; echo hello >/www/index.html; httpd -p 127.0.0.1:80 -h /www; while :; do echo tick; sleep 1; done")
	f.running("m1", "web", 1)
	both(t, func(t *testing.T, cli string) {
		g := f.in(t)
		g.cli = cli
		for _, m := range []string{"m1", "m2"} {
			g.commandsFor(m)
		}
	})
	task := f.do("m1", "service ps -q web")
	if name, line := f.do("m2", "exec "+task[:12]+" hostname"), f.do("m2", "logs --tail 1 "+task); name != "box" || line != "tick" {
		t.Errorf("by the id of the task: exec prints %q, logs %q", name, line)
	}
	f.portForward()
	f.dies()
}

// shell types a line in a shell, in which $CLI is the command line for a machine.
func (f *fleet) shell(machine, line string) result {
	f.t.Helper()
	bin := "docker"
	if f.cli == "skep" {
		bin = skepBin()
	}
	return f.exec([]string{"CLI=" + bin, "DOCKER_HOST=unix://" + filepath.Join(f.root, machine, "skep.sock")}, "sh", "-c", line)
}

func (f *fleet) commandsFor(machine string) {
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
		if r := f.shell(machine, c.line); r.out != c.want {
			f.t.Errorf("%s on %s: %s\n%q, want %q\n%s", f.cli, machine, c.line, r.out, c.want, r.err)
		}
	}
}

// portForward reaches a program that listens on the localhost of a container, and the next task when the first
// one has ended.
func (f *fleet) portForward() {
	cmd := exec.Command(skepBin(), "port-forward", "web", ":80")
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+filepath.Join(f.root, "m2", "skep.sock"))
	out, err := cmd.StdoutPipe()
	if err != nil {
		f.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		f.t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
		if code := cmd.ProcessState.ExitCode(); code != 130 {
			f.t.Errorf("port-forward ended with %d", code)
		}
	}()
	line, err := bufio.NewReader(out).ReadString('\n')
	var addr string
	if _, scanErr := fmt.Sscanf(line, "Forwarding %s to port 80 of web.1", &addr); scanErr != nil {
		f.t.Fatalf("%q, %v", line, err)
	}
	answers := func() string {
		if got, err := get(addr); got != "hello" {
			return fmt.Sprint(got, err)
		}
		return ""
	}
	f.eventually("the task answers", answers)
	f.do("m1", "rm -f web.1")
	f.eventually("the next task answers", answers)
}

// dies cuts the power of the worker while clients are connected to its task.
func (f *fleet) dies() {
	ended := make(chan result)
	lines := []string{"m1 $CLI exec web.1 sleep 1001", "m2 $CLI exec web.1 sleep 1002", "m2 $CLI logs -f --tail 1 web.1"}
	for _, line := range lines {
		machine, line, _ := strings.Cut(line, " ")
		go func() { ended <- f.shell(machine, line) }()
	}
	f.eventually("both commands run", func() string {
		r := f.shell("m1", "$CLI top web.1")
		if !strings.Contains(r.out, "sleep 1001") || !strings.Contains(r.out, "sleep 1002") {
			return r.out + r.err
		}
		return ""
	})
	f.skep("machine", "kill", "w1")
	for range lines {
		if r := <-ended; r.exit == 0 || r.err == "" {
			f.t.Errorf("a command on a lost node: exit %d, %q, %q", r.exit, r.out, r.err)
		}
	}
	f.eventually("the node is named", func() string {
		if r := f.shell("m2", "$CLI exec web.1 true"); r.exit == 0 || !strings.Contains(r.err, "is not available") {
			return r.err
		}
		return ""
	})
}

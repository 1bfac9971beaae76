package hosts

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// laptop is a user's computer, with an ssh that knows the servers of a fleet and with a configuration of its own.
type laptop struct {
	*fleet
	home string
	vars []string

	limited []string // the servers with `ufw limit`
}

// newServers returns machines that run sshd and have no skep, and a laptop whose key they accept for root, for deploy,
// who may use sudo, and for guest.
func newServers(t *testing.T, names ...string) *laptop {
	t.Helper()
	return newFleet(t).newLaptop(names...)
}

// newLaptop is newServers for an existing fleet.
func (f *fleet) newLaptop(names ...string) *laptop {
	t := f.t
	t.Helper()
	l := &laptop{fleet: f, home: t.TempDir()}
	l.vars = []string{
		"PATH=" + l.home + "/bin:" + filepath.Dir(skepBin()) + ":" + os.Getenv("PATH"), "HOME=" + l.home,
		"DOCKER_CONFIG=" + l.home + "/.docker", "DOCKER_HOST=", "SKEP_HOST=unix://" + l.home + "/none.sock",
		"GIT_AUTHOR_NAME=test", "GIT_COMMITTER_NAME=test", "EMAIL=test@example.com",
	}
	l.sh(fmt.Sprintf(`mkdir -p bin shop %[1]s
		for key in host user release stranger; do ssh-keygen -q -t ed25519 -N '' -f $key; done
		cp user.pub %[1]s; printf '#!/bin/sh\nexec /usr/bin/ssh -F %[2]s/ssh_config "$@"\n' >bin/ssh; chmod +x bin/ssh
		echo "* $(cat host.pub)" >known_hosts`, f.root, l.home))
	writeFile(t, filepath.Join(f.root, "sshd_config"),
		fmt.Sprintf("HostKey %s/host\nAuthorizedKeysFile /etc/ssh/user.pub\nPidFile /run/sshd.pid\n", l.home))
	config := ""
	for _, name := range names {
		l.createServer(name)
		config += fmt.Sprintf("Host %s\n\tHostName %s\n", name, f.ip(name))
	}
	writeFile(t, filepath.Join(l.home, "ssh_config"), config+fmt.Sprintf(
		"Host *\n\tIdentityFile %[1]s/user\n\tIdentitiesOnly yes\n\tBatchMode yes\n\tUserKnownHostsFile %[1]s/known_hosts\n", l.home))
	for _, name := range names {
		l.eventually("sshd of "+name, func() string { return l.run("ssh root@" + name + " test -d /run/systemd/system || echo not yet").out })
	}
	return l
}

// createServer creates a machine. `machine create` waits for a daemon, so the test answers in its place.
func (l *laptop) createServer(name string) {
	l.t.Helper()
	socket := filepath.Join(l.root, name, "skep.sock")
	if err := os.MkdirAll(filepath.Dir(socket), 0o755); err != nil {
		l.t.Fatal(err)
	}
	listener, err := net.Listen("unix", socket)
	if err != nil {
		l.t.Fatal(err)
	}
	defer listener.Close()
	go http.Serve(listener, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})) // ends with the listener
	l.skep("machine", "create", name, "--daemon", filepath.Join(repo(), "test/hosts/testdata/server/init"))
}

func (l *laptop) in(t *testing.T) *laptop { return &laptop{l.fleet.in(t), l.home, l.vars, l.limited} }

func (l *laptop) step(name string, run func(*laptop)) {
	if !l.t.Run(name, func(t *testing.T) { run(l.in(t)) }) {
		l.t.FailNow()
	}
}

// run runs commands in the home directory.
func (l *laptop) run(script string) result {
	l.t.Helper()
	l.resetLoginLimits()
	r := l.exec(l.vars, "bash", "-ec", "cd "+l.home+"\n"+script)
	l.commands.add("laptop $ "+script, r)
	return r
}

// sh is run for commands that must succeed. It returns their output.
func (l *laptop) sh(script string) string {
	l.t.Helper()
	r := l.run(script)
	if r.exit != 0 {
		l.t.Fatalf("%s: exit %d\n%s%s", script, r.exit, r.out, r.err)
	}
	return r.out
}

// shows runs commands that must succeed and print the words.
func (l *laptop) shows(script string, words ...string) {
	l.t.Helper()
	if out := l.sh(script); slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(out, w) }) {
		l.t.Fatalf("%s: want %q in:\n%s", script, words, out)
	}
}

// fails runs commands that must end with 1 and print the words.
func (l *laptop) fails(script string, words ...string) {
	l.t.Helper()
	r := l.run(script)
	if r.exit != 1 || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(r.out+r.err, w) }) {
		l.t.Fatalf("%s: exit %d, want 1 and %q in:\n%s%s", script, r.exit, words, r.out, r.err)
	}
}

// interrupt runs a command, and presses Ctrl-C when it prints a line with the words.
func (l *laptop) interrupt(command, words string) {
	l.t.Helper()
	l.resetLoginLimits()
	cmd := exec.Command("bash", "-c", "cd "+l.home+"\n"+command+" 2>&1")
	cmd.Env, cmd.SysProcAttr = append(os.Environ(), l.vars...), &syscall.SysProcAttr{Setpgid: true}
	out, err := cmd.StdoutPipe()
	if err != nil || cmd.Start() != nil {
		l.t.Fatalf("%s does not start: %v", command, err)
	}
	defer time.AfterFunc(cmdTimeout, func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }).Stop()
	var all bytes.Buffer
	pressed := false
	for lines := bufio.NewScanner(out); lines.Scan(); fmt.Fprintln(&all, lines.Text()) {
		if !pressed && strings.Contains(lines.Text(), words) {
			pressed = syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) == nil
		}
	}
	_ = cmd.Wait() // it may have been faster than the signal
	l.commands.add("laptop $ "+command+" ^C at "+words, result{out: all.String(), exit: cmd.ProcessState.ExitCode()})
	if !pressed {
		l.t.Fatalf("%s has not printed %q:\n%s", command, words, &all)
	}
}

// publish makes a folder with a signed archive of programs, which are skepd and optionally skep. It returns the flags for it.
func (l *laptop) publish(folder, version, skepd, skep string) (flags string) {
	l.t.Helper()
	l.sh(fmt.Sprintf(`mkdir -p %[1]s/skep-%[2]s; cd %[1]s; ln -s %[3]s skep-%[2]s/skepd; ln -s %[4]s skep-%[2]s/skep
		tar -chf - skep-%[2]s | gzip -1 >skep_%[2]s_$(dpkg --print-architecture).tar.gz; rm -r skep-%[2]s
		SIGNING_KEY=../release; SIGNING_KEY=$(realpath $SIGNING_KEY) %[5]s/scripts/checksums.sh . %[2]s`, folder, version, skepd, skep, repo()))
	return fmt.Sprintf(" --packages %[1]s/%[2]s --key %[1]s/release.pub ", l.home, folder)
}

// publishThis is publish for the programs under test.
func (l *laptop) publishThis() (flags, version string) {
	l.t.Helper()
	version = strings.TrimSpace(l.sh("cat " + repo() + "/VERSION"))
	return l.publish("dist", version, skepBin()+"d", skepBin()), version
}

// traces returns what the commands could have changed on servers.
func (l *laptop) traces(servers ...string) (all string) {
	for _, name := range servers {
		all += l.inside(name, "ls /usr/local/bin /var/lib /var/lib/skep/swarm 2>&1; grep -s tuple /etc/ufw/user.rules; "+
			"cat /run/skep.pid /etc/group 2>&1; true")
	}
	return all
}

//go:build root

package upgrades

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/testregistry"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// populate runs the scripts in testdata/stored for a release, with that release's command line. They write
// their files to dir, and get the further variables in vars.
func populate(f *fleet.Fleet, bin, commit, dir string, ca *testca.CA, vars []string) {
	f.T.Helper()
	if err := os.Symlink(bin, filepath.Join(dir, "skep")); err != nil {
		f.T.Fatal(err)
	}
	acme := strings.Replace(ca.Flags, "--acme-ca-cert", "--acme-ca", 1) // which all releases take
	env := []string{
		"PATH=" + dir + ":" + os.Getenv("PATH"), "DOCKER_HOST=unix://" + f.Socket("m1"),
		"dir=" + dir, "images=" + filepath.Join(fleet.Repo(), ".cache", "images"), "DOCKER_CONFIG=" + dir,
		"acme=" + acme, "issuer=" + issuer(f, dir),
		"hub=" + testregistry.Start(f, func(w http.ResponseWriter, r *http.Request, next http.Handler) { next.ServeHTTP(w, r) }),
	}
	f = f.In(f.T)
	f.Timeout = 6 * fleet.CmdTimeout // a script has up to two hundred commands
	for _, script := range []string{"all.sh", commit[:7] + ".sh"} {
		script = filepath.Join("testdata", "stored", script)
		if _, err := os.Stat(script); err != nil {
			continue // the release has no script of its own
		}
		if r := f.Exec(append(env, vars...), "bash", "-x", script); r.Exit != 0 {
			f.T.Fatalf("%s: exit %d\n%s%s", script, r.Exit, r.Out, r.Err)
		}
	}
}

// settle waits until no service is updating and every task has reached its desired state or ended.
func settle(f *fleet.Fleet, machine string) {
	f.T.Helper()
	f.Eventually("all tasks have come to rest", func() string {
		var tasks []swarm.Task
		var services []swarm.Service
		if err := errors.Join(f.Call(machine, "GET", "/tasks", nil, &tasks), f.Call(machine, "GET", "/services", nil, &services)); err != nil {
			return err.Error()
		}
		for _, s := range services {
			if s.UpdateStatus != nil && s.UpdateStatus.State == swarm.UpdateStateUpdating {
				return "service " + s.Spec.Name + " is being updated"
			}
		}
		for _, t := range tasks {
			if t.Status.State != t.DesiredState && !fleet.Ended(t.Status.State) {
				return fmt.Sprintf("task %s of service %s is %s %s: %s", t.ID, t.ServiceID, t.Status.State, t.Status.Message, t.Status.Err)
			}
		}
		return ""
	})
}

// sleepers returns the PIDs of the containers' sleep processes, which must survive an upgrade.
func sleepers(f *fleet.Fleet, machines []string) (all string) {
	f.T.Helper()
	for _, m := range machines {
		all += m + " " + strings.Join(strings.Fields(f.Inside(m, "pgrep -x sleep | sort -n")), " ") + "\n"
	}
	return all
}

// startTraffic sends requests continuously to a service and a standalone container, on new and on
// kept-alive connections. end stops them and reports lost requests.
func startTraffic(f *fleet.Fleet, machines []string) (end func(when string)) {
	f.T.Helper()
	addrs := []string{f.IP("m1") + ":8081"}
	for _, m := range machines {
		addrs = append(addrs, f.IP(m)+":8080")
	}
	loads := map[string]*workload.Counter{}
	for _, addr := range addrs {
		for how, kept := range map[string]bool{"new connections": false, "kept connections": true} {
			c := &http.Client{Timeout: webclient.GaveUp, Transport: &http.Transport{DisableKeepAlives: !kept, DialContext: dialFromNextPort}}
			loads[how+" to "+addr] = workload.Repeat([]string{addr}, func(addr string) error { return page(c, addr) })
		}
	}
	return func(when string) {
		f.T.Helper()
		for _, what := range slices.Sorted(maps.Keys(loads)) {
			l := loads[what]
			if l.End(); l.Lost > 0 || l.Asked == 0 {
				f.T.Errorf("%s: %s: %d of %d requests were lost; the last: %v", when, what, l.Lost, l.Asked, l.Last)
			}
		}
	}
}

// lastSourcePort counts the connections of dialFromNextPort.
var lastSourcePort atomic.Uint32

// dialFromNextPort gives each connection its own source port. The kernel may use one port for
// several nodes, and a task that 0adf334 has started confuses such connections.
func dialFromNextPort(ctx context.Context, network, addr string) (net.Conn, error) {
	const first, count = 10_000, 22_000 // below the kernel's range
	for {
		d := net.Dialer{LocalAddr: &net.TCPAddr{Port: first + int(lastSourcePort.Add(1)%count)}}
		if c, err := d.DialContext(ctx, network, addr); !errors.Is(err, syscall.EADDRINUSE) {
			return c, err
		}
	}
}

func page(c *http.Client, addr string) error {
	r, err := c.Get("http://" + addr + "/")
	if err != nil {
		return err
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err == nil && webclient.ParseWhoami(string(b))["Task"] == "" {
		err = fmt.Errorf("%s answered %q", r.Status, b)
	}
	return err
}

// checkStillUsable uses the stored objects, to check what inspect does not show.
func checkStillUsable(f *fleet.Fleet) {
	f.T.Helper()
	for _, c := range []struct{ line, want string }{
		{"exec all cat /changed /data/file", "changed\nkept"},
		{"logs all", "in the log"},
		{"logs ended", "to the end"},
		{"diff ended", "A /changed"},
		{"start -a made", "made"},
		{"run --rm -v data:/data busybox cat /data/file", "kept"},
		{"start stopped", "stopped"},
		{"exec stopped cat /anonymous/file", "kept"},
		{"unpause paused", "paused"},
		{"exec paused echo goes on", "goes on"},
		{"exec member ping -c1 fully", "1 packets received"},
		{"exec two ping -c1 all", "1 packets received"},
		{"ps --filter ancestor=busybox --filter name=^all$ --format {{.Image}}", "busybox"},
		{"service logs --raw full", "in the log"},
	} {
		if r := f.Try("m1", c.line); r.Exit != 0 || !strings.Contains(r.Out, c.want) {
			f.T.Errorf("%s: exit %d, want %q in\n%s%s", c.line, r.Exit, c.want, r.Out, r.Err)
		}
	}
	gone := f.Do("m1", "image prune -af")
	if !strings.Contains(gone, "unused:1") {
		f.T.Errorf("prune leaves unused:1:\n%s", gone)
	}
	for _, image := range []string{"busybox", "imported:1", "tagged:1"} {
		if strings.Contains(gone, "untagged: "+image) {
			f.T.Errorf("prune took %s away, which is in use:\n%s", image, gone)
		}
	}
	f.Refused(1, "conflict: unable to remove repository reference", "m1", "rmi imported:1")
	for _, c := range strings.Fields(f.Do("m1", "ps -aq --filter name=^made$ --filter name=^ofnameless$")) {
		f.Do("m1", "start "+c) // their images have one tag, or none
	}
	for _, service := range []string{"full", "every", "changed", "stack_one"} {
		f.Do("m1", "service update --detach --force "+service)
	}
	settle(f, "m1")
}

package machine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
)

// The test binary acts as the first process and the daemon of its machines.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "machine" {
		c := Command()
		c.SetArgs(os.Args[2:])
		if err := c.Execute(); err != nil {
			os.Exit(1)
		}
		return
	}
	if len(os.Args) > 1 && os.Args[1] == "daemon" {
		if err := fakeDaemon(os.Args[2:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// fakeDaemon answers _ping on every socket, and on TCP port 8080 with the machine's host name. A machine
// needs no more of its daemon.
func fakeDaemon(args []string) error {
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, host) })
	listeners := []string{"tcp 0.0.0.0:8080"}
	for i, a := range args {
		if a == "--host" {
			path := strings.TrimPrefix(args[i+1], "unix://")
			os.Remove(path)
			os.MkdirAll(filepath.Dir(path), 0o755)
			listeners = append(listeners, "unix "+path)
		}
	}
	for _, l := range listeners {
		network, addr, _ := strings.Cut(l, " ")
		ln, err := net.Listen(network, addr)
		if err != nil {
			return err
		}
		go http.Serve(ln, nil)
	}
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	<-stop
	if _, err := os.Stat("/run/skep/host-goes-down"); err != nil {
		fmt.Fprintln(os.Stderr, "told to stop, but not that the host does:", err)
		return err
	}
	fmt.Fprintln(os.Stderr, "stopped with the host")
	return nil
}

func (f *Fleet) make(t *testing.T, name string) *Machine {
	t.Helper()
	m, err := f.Create(context.Background(), name, CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// hasMountsLikeSystemd checks that every mount of the machine is shared, as under systemd, and that a new
// mount does not propagate to the host.
func (m *Machine) hasMountsLikeSystemd(t *testing.T) {
	t.Helper()
	mark := filepath.Join(m.dir, "mark")
	var out bytes.Buffer
	err := m.ssh([]string{"mkdir " + mark + " && mount -t tmpfs mark " + mark + " && cat /proc/self/mountinfo"}, nil, &out, &out)
	if err != nil {
		t.Fatal(err, out.String())
	}
	for line := range strings.Lines(out.String()) {
		if f := strings.Fields(line); len(f) < 7 || !strings.HasPrefix(f[6], "shared:") {
			t.Errorf("not shared inside %s: %s", m.Name, line)
		}
	}
	outside, err := os.ReadFile("/proc/thread-self/mountinfo") // Exec may have moved the main thread into the machine
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), mark) || strings.Contains(string(outside), mark) {
		t.Errorf("the mount at %s should be visible only inside the machine; inside:\n%s\noutside:\n%s", mark, out.String(), outside)
	}
}

// pause starts a process in the machine and freezes it, as `docker pause` does.
func (f *Fleet) pause(t *testing.T, m *Machine) {
	t.Helper()
	var out bytes.Buffer
	err := m.ssh([]string{"/bin/sh", "-c", `set -e
if [ -d /sys/fs/cgroup/freezer ]; then
	group=/sys/fs/cgroup/freezer$0/containers/paused file=freezer.state frozen=FROZEN is=freezer.state
else
	group=/sys/fs/cgroup$0/containers/paused file=cgroup.freeze frozen=1 is=cgroup.events
fi
mkdir -p $group
sleep 1000000 >/dev/null 2>&1 &
until grep -qx sleep /proc/$!/comm; do :; done # if it were frozen before, it would keep our output open
echo $! >$group/cgroup.procs
echo $frozen >$group/$file
until grep -q -e FROZEN -e 'frozen 1' $group/$is; do :; done`, f.cgroup(m)}, nil, &out, &out)
	if err != nil {
		t.Fatal(err, out.String())
	}
}

// TestTablesKeepAPartition checks that every write of the fleet's tables separates machines on different
// sides, including a new machine.
func TestTablesKeepAPartition(t *testing.T) {
	f := &Fleet{Root: t.TempDir(), Bridge: "skm0", Subnet: netip.MustParsePrefix("10.77.0.0/24")}
	sides := map[string]string{"alpha": "alpha", "beta": "", "gamma": "alpha", "new": ""}
	for name, side := range sides {
		m := &Machine{Name: name, Link: "skm0-" + name, Side: side, dir: f.dir(name)}
		if err := errors.Join(os.Mkdir(m.dir, 0o755), m.save()); err != nil {
			t.Fatal(err)
		}
	}
	var sent []netlink.Message
	c, err := nftables.New(nftables.WithTestDial(func(req []netlink.Message) ([]netlink.Message, error) {
		if len(req) < 2 { // the list of tables, or an acknowledgement
			return nil, io.EOF
		}
		sent = append(sent, req...)
		return req, nil
	}))
	if err == nil {
		err = f.writeTables(c)
	}
	if err != nil {
		t.Fatal(err)
	}
	for from, side := range sides {
		for to, other := range sides {
			parted := slices.ContainsFunc(sent, func(m netlink.Message) bool {
				_, rest, found := bytes.Cut(m.Data, ifname("skm0-"+from))
				return found && bytes.Contains(rest, ifname("skm0-"+to))
			})
			if parted != (side != other) {
				t.Errorf("%s on side %q and %s on side %q: partitioned = %v, want the opposite", from, side, to, other, parted)
			}
		}
	}
}

func TestListFormats(t *testing.T) {
	f := &Fleet{Root: t.TempDir()}
	for format, want := range map[string]string{
		"":                            "NAME      STATE     ADDRESS     MEMORY    DOCKER_HOST\na         stopped   10.77.0.9   -         unix://" + f.dir("a") + "/skep.sock\n",
		"table {{.Name}}\t{{.State}}": "NAME      STATE\na         stopped\n",
		"{{.Name}}|{{.Address}}":      "a|10.77.0.9\n",
		"json":                        `{"Address":"10.77.0.9","DockerHost":"unix://` + f.dir("a") + `/skep.sock","Memory":"-","Name":"a","State":"stopped"}` + "\n",
	} {
		var out strings.Builder
		err := f.print(&out, []*Machine{{Name: "a", Addr: netip.MustParseAddr("10.77.0.9"), dir: f.dir("a")}}, format)
		if err != nil || out.String() != want {
			t.Errorf("%q: %v\n%s\nwant\n%s", format, err, out.String(), want)
		}
	}
}

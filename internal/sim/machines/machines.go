// Package machines simulates the machines of `skep machine` in one process, inside a bubble of testing/synctest. The
// commands, the API with its access control, Raft, the loops, the agents, the gateway and the dashboard are real.
// Containers and networks are not.
package machines

import (
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/sim/lan"
	"github.com/skep-dev/skep/internal/testenv"
)

// Fleet is the set of machines of one test.
type Fleet struct {
	// Root has a directory for each machine, with its daemon.log and the path of its socket.
	Root string
	// Network is how commands check sites. Unless a test changes it, no name has a record and no CA is trusted.
	Network reach.Network

	t        *testing.T
	lan      *lan.LAN
	machines map[string]*machine
	sockets  sync.Map     // the address in lan for the path of each Unix socket
	handlers sync.Map     // see Handle
	clients  *lan.Process // has the TCP connections of the test
	ports    atomic.Int32 // how many newPort has returned
}

// New returns a fleet without machines, which ends with the test. Commands use the environment of the process, so the
// test cannot be parallel.
func New(t *testing.T) *Fleet {
	f := &Fleet{Root: testenv.MemoryDir(t), t: t, lan: lan.New(), machines: map[string]*machine{}}
	f.clients = f.lan.NewProcess(address(1))
	f.Network = reach.Network{
		Dial: f.Dial, Roots: x509.NewCertPool(),
		Lookup: func(context.Context, string) ([]netip.Addr, error) { return nil, &net.DNSError{IsNotFound: true} },
	}
	f.isolateCommands()
	t.Cleanup(func() {
		for _, m := range f.machines {
			m.kill()
		}
		f.clients.Exit()
		time.Sleep(2 * time.Minute) // memberlist does not wait for its last probes
	})
	return f
}

// IP returns the address of a machine.
func (f *Fleet) IP(name string) netip.Addr { return f.machines[name].ip }

// OwnIP returns the address from which the test reaches the machines.
func (f *Fleet) OwnIP() netip.Addr { return address(1) }

// Runtime returns the containers of a machine, as its agent uses them.
func (f *Fleet) Runtime(name string) agent.Runtime { return f.machines[name].runtime() }

// RestartDaemon restarts the daemon of a machine, while its containers keep running.
func (f *Fleet) RestartDaemon(name string) { f.machines[name].restartDaemon() }

// FillDisk makes the disk of a machine's volumes seem used to a percentage, for the copies that skep makes.
func (f *Fleet) FillDisk(name string, percent int64) { f.machines[name].diskPercent.Store(percent) }

// Handle makes the containers that run `webserver -handler NAME` answer with a handler of the test.
func (f *Fleet) Handle(name string, handler http.Handler) { f.handlers.Store(name, handler) }

// address returns the nth address of the network. It is on the loopback interface, so that a part of skep which
// bypasses the simulated network sends nothing to another computer.
func address(n int) netip.Addr { return netip.AddrFrom4([4]byte{127, 9, 0, byte(n)}) }

// freeAddress returns the first address that no machine has. The test itself has address(1).
func (f *Fleet) freeAddress() netip.Addr {
	all, ip := slices.Collect(maps.Values(f.machines)), address(2)
	for slices.ContainsFunc(all, func(m *machine) bool { return m.ip == ip }) {
		ip = ip.Next()
	}
	return ip
}

// The partitions of the LAN. `skep machine partition` moves machines to otherPartition.
const mainPartition, otherPartition = 0, 1

// machineCommand runs `skep machine VERB ARG…`.
func (f *Fleet) machineCommand(verb string, args []string) error {
	if verb == "heal" {
		args = slices.Collect(maps.Keys(f.machines))
	}
	labels := map[string]string{}
	for _, arg := range args {
		label, isLabel := strings.CutPrefix(arg, "--daemon-arg=--label=")
		switch m := f.machines[arg]; {
		case isLabel:
			key, value, _ := strings.Cut(label, "=")
			labels[key] = value
		case verb == "rm" && arg == "-f":
		case verb == "create" && m == nil && !strings.HasPrefix(arg, "-"):
			f.machines[arg] = newMachine(f, arg, labels)
		case m == nil:
			return fmt.Errorf("%s is no machine, and no flag that is simulated", arg)
		case verb == "start":
			m.start()
		case verb == "stop":
			m.stop()
		case verb == "kill":
			m.kill()
		case verb == "rm":
			m.kill()
			delete(f.machines, arg)
			f.must(os.RemoveAll(m.dir))
		case verb == "partition":
			f.lan.Move(otherPartition, m.ip)
		case verb == "heal":
			if m.daemon != nil {
				f.lan.Move(mainPartition, m.ip)
			}
		default:
			return fmt.Errorf("machine %s %s is not simulated", verb, arg)
		}
	}
	return nil
}

// listenUnix opens a Unix socket of a machine. It is a port that Dial reaches from the machine itself, so it also works
// during a partition.
func (f *Fleet) listenUnix(m *machine, path string) (net.Listener, error) {
	addr := f.newPort(m.ip)
	f.sockets.Store(path, addr)
	return f.lan.Listen(m.ip, addr.String())
}

// Listen opens a port of the test, which the machines reach.
func (f *Fleet) Listen() (net.Listener, error) {
	return f.lan.Listen(address(1), f.newPort(address(1)).String())
}

// newPort returns ip with a port that no earlier call has returned.
func (f *Fleet) newPort(ip netip.Addr) netip.AddrPort {
	const basePort = 50000 // above the ports that daemons listen on
	return netip.AddrPortFrom(ip, uint16(basePort+f.ports.Add(1)))
}

// clientTimeout is how long the test's kernel keeps a connection to a host that is silent. It is the default of Linux.
const clientTimeout = 15 * time.Minute

// Dial connects to a Unix socket or a TCP port of a machine.
func (f *Fleet) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if network != "unix" {
		return f.clients.Dial(ctx, addr, clientTimeout)
	}
	port, found := f.sockets.Load(addr)
	if !found {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ENOENT}
	}
	return f.lan.Dial(ctx, port.(netip.AddrPort).Addr(), port.(netip.AddrPort).String())
}

func (f *Fleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

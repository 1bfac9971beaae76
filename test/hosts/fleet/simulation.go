package fleet

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"
)

// Simulation replaces the processes and sockets of a fleet. Package sim/machines implements it.
type Simulation interface {
	// Start starts a program. wait returns its exit code.
	Start(ctx context.Context, env, args []string, stdout, stderr io.Writer) (wait func() int, err error)
	Dial(ctx context.Context, network, addr string) (net.Conn, error)
	Listen() (net.Listener, error)
	IP(machine string) netip.Addr
	// OwnIP returns the address of the test.
	OwnIP() netip.Addr
	RestartDaemon(machine string)
	// FillDisk makes the disk of a machine seem used to a percentage, for standbys and snapshots.
	FillDisk(machine string, percent int64)
	// Handle gives the containers that run `webserver -handler NAME` a handler of the test.
	Handle(name string, handler http.Handler)
}

// Simulate returns a fleet whose machines are simulated, with their directories in root.
func Simulate(t *testing.T, sim Simulation, root string) *Fleet {
	f := &Fleet{T: t, Root: root, CLI: "skep", sim: sim}
	t.Cleanup(func() {
		if t.Failed() {
			f.logs()
		}
	})
	f.commands = newCommandLog(t)
	return f
}

// Simulation returns the simulated machines, or nil if they are real.
func (f *Fleet) Simulation() Simulation { return f.sim }

// Dial connects to a Unix socket or a TCP port of a machine.
func (f *Fleet) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if f.sim != nil {
		return f.sim.Dial(ctx, network, addr)
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

// Listen opens a port of the test, which a machine reaches.
func (f *Fleet) Listen(machine string) (net.Listener, error) {
	if f.sim != nil {
		return f.sim.Listen()
	}
	return net.Listen("tcp", net.JoinHostPort(f.OwnAddr(machine), "0"))
}

// Start starts a program with more variables. The end of ctx sends it SIGTERM. wait returns its exit code.
func (f *Fleet) Start(ctx context.Context, env, args []string, stdout, stderr io.Writer) (wait func() int) {
	f.T.Helper()
	start := startProcess
	if f.sim != nil {
		start = f.sim.Start
	}
	wait, err := start(ctx, slices.Concat(testRestic(), f.Env, env, []string{"SKEP_MACHINES=" + f.Root}), args, stdout, stderr)
	if err != nil {
		f.T.Fatal(err)
	}
	return wait
}

func startProcess(ctx context.Context, env, args []string, stdout, stderr io.Writer) (wait func() int, err error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = append(os.Environ(), env...), stdout, stderr, time.Minute
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	return func() int {
		_ = cmd.Wait() // the exit code says the same
		return cmd.ProcessState.ExitCode()
	}, cmd.Start()
}

package containers

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"mvdan.cc/sh/v3/interp"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/sim/lan"
)

// firstPID is above the kernel's limit, so the agent finds no real process with the PID of a container.
const firstPID = 1 << 30

// process is one run of a container.
type process struct {
	engine  *Engine
	pid     int
	sockets *lan.Process
	// isServer is set if its command names a program that listens.
	isServer bool
	// hidden is a listener that no client reaches, or nil.
	hidden atomic.Pointer[netip.AddrPort]
	// handlesTerm is set while a program ends by itself after SIGTERM.
	handlesTerm atomic.Bool

	end        context.CancelCauseFunc // ends the context of its command with an interp.ExitStatus
	alive      context.Context         // ends with SIGKILL
	markKilled context.CancelFunc
}

// newProcess returns the next process of a container, and the context for its command.
func (e *Engine) newProcess(b *box) (context.Context, *process) {
	rec := b.View()
	n := e.lastPID.Add(1)
	addrs := b.addrs
	if len(addrs) == 0 && !rec.HostConfig.NetworkMode.IsHost() {
		addrs = []netip.Addr{netip.AddrFrom4([4]byte{127, 10 + e.Addr.As4()[3], byte(n >> 8), byte(n)})} // as on a bridge
	}

	p := &process{engine: e, pid: firstPID + int(n), sockets: e.LAN.NewProcess(e.Addr, addrs...)}
	command := rec.Path + " " + strings.Join(rec.Args, " ")
	p.isServer = rec.Path == gatewayProgram || strings.Contains(command, webserverProgram)
	p.alive, p.markKilled = context.WithCancel(context.Background())
	e.processes.Store(p.pid, p)

	ctx, end := context.WithCancelCause(context.Background())
	p.end = end
	return ctx, p
}

// signal ends the context of the command.
func (p *process) signal(s syscall.Signal) { p.end(exitStatus(s)) }

// exitStatus returns the exit code of a process that a signal has ended.
func exitStatus(s syscall.Signal) interp.ExitStatus { return interp.ExitStatus(128 + s) }

// kill sends SIGKILL. The sockets are closed first, so that no program can answer any more.
func (p *process) kill() {
	p.sockets.Exit()
	p.markKilled()
	p.signal(syscall.SIGKILL)
}

// exit releases the process after its command has ended with code, and returns the exit code of the container.
func (p *process) exit(code int) int {
	if p.handlesTerm.Load() && code == int(exitStatus(syscall.SIGTERM)) {
		code = 0
		if p.alive.Err() != nil {
			code = int(exitStatus(syscall.SIGKILL))
		}
	}

	p.kill()
	p.engine.processes.Delete(p.pid)
	return code
}

// Sockets implements agent.Sockets for the containers of an engine. It knows only those of servers, so the agent does
// not wait for the ports of a container that merely sleeps.
type Sockets struct{ Engine *Engine }

// Listening implements agent.Sockets.
func (s Sockets) Listening(pid int) (map[uint32]int, error) {
	value, found := s.Engine.processes.Load(pid)
	if !found || !value.(*process).isServer {
		return nil, errors.New("no such server")
	}

	open := map[uint32]int{}
	for _, port := range value.(*process).sockets.Ports() {
		open[uint32(port)] = 0
	}
	return open, nil
}

// ServeListeners is the handler for streams of the kind nodeapi.KindListeners. A container that is no server listens
// on all ports.
func (s Sockets) ServeListeners(ctx context.Context, decode func(any) error, send func([]byte) error) error {
	var q nodeapi.ListenerQuery
	if err := decode(&q); err != nil {
		return err
	}

	c, err := s.Engine.Inspect(ctx, q.Container, false)
	if err != nil {
		return err
	}
	value, found := s.Engine.processes.Load(c.State.Pid)
	if !found {
		return errors.New("the container does not run")
	}

	var addrs []netip.Addr
	p := value.(*process)
	if !p.isServer || slices.Contains(p.sockets.Ports(), q.Port) {
		addrs = append(addrs, netip.IPv4Unspecified())
	}
	if hidden := p.hidden.Load(); hidden != nil && hidden.Port() == q.Port {
		addrs = append(addrs, hidden.Addr())
	}

	raw, err := json.Marshal(addrs)
	if err != nil {
		return err
	}

	return send(raw)
}

// Unreachable implements agent.Sockets.
func (s Sockets) Unreachable(pid int) bool {
	open, err := s.Listening(pid)
	return err == nil && len(open) == 0
}

// ListensItself implements agent.Sockets.
func (s Sockets) ListensItself(pid int, ports ...uint16) bool {
	open, _ := s.Listening(pid) // a process that has exited has none
	return !slices.ContainsFunc(ports, func(port uint16) bool {
		_, listens := open[uint32(port)]
		return !listens
	})
}

// MissesPing implements agent.Sockets. A simulated gateway does not hang.
func (Sockets) MissesPing(context.Context, uint16) bool { return false }

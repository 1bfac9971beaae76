// Package shim implements the parent process of containers. It runs runc, records exit codes, and copies
// output to the log and to attached clients, whether or not a daemon is running. One shim serves several
// containers over containerd's task API (ttrpc). The daemon starts it with the listening socket as file
// descriptor 3; see engine/shims. It is a small program of its own (cmd/shim) or, in a build that does not
// embed that, skep itself (cmd/skep).
package shim

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	goruntime "runtime"
	"runtime/debug"
	"sync"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/task"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/shutdown"
	"github.com/containerd/containerd/v2/pkg/sys/reaper"
	runc "github.com/containerd/go-runc"
	"github.com/containerd/log"
	"github.com/containerd/ttrpc"
	"golang.org/x/sys/unix"
)

// idleTimeout is how long a shim without containers waits for a daemon to reconnect.
const idleTimeout = time.Minute

// Main runs a shim with the arguments after the program's name and returns its exit code.
func Main(args []string) int {
	flags := flag.NewFlagSet("shim", flag.ExitOnError)
	namespace := flags.String("namespace", "skep", "containerd's namespace, part of runc's state path")
	holder := flags.Bool("hold", false, "run no containers, but keep sockets open for the next daemon")
	_ = flags.Parse(args) // exits on errors
	var err error
	if *holder {
		err = hold()
	} else {
		err = run(*namespace)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "shim:", err)
		return 1
	}
	return 0
}

func run(namespace string) error {
	// runc creates mount points under this umask, and execs inherit it.
	unix.Umask(0o022)
	debug.SetGCPercent(40) // trades CPU time for a smaller heap
	goruntime.GOMAXPROCS(2)
	_ = log.SetLevel("warn")
	signals := make(chan os.Signal, 32)
	// The shim must outlive its containers, so no signal ends it while they run. The signals are received and
	// dropped, because the containers' processes would inherit ignored ones.
	signal.Notify(make(chan os.Signal, 1), unix.SIGINT, unix.SIGHUP, unix.SIGPIPE)
	signal.Notify(signals, unix.SIGCHLD)
	sigterm := make(chan os.Signal, 1)
	signal.Notify(sigterm, unix.SIGTERM)
	if err := reaper.SetSubreaper(1); err != nil {
		return fmt.Errorf("subreaper: %w", err)
	}
	ctx, sd := shutdown.WithShutdown(namespaces.WithNamespace(context.Background(), namespace))
	go reap(ctx, signals)

	file := os.NewFile(3, "socket")
	listener, err := net.FileListener(file)
	if err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	_ = file.Close()
	exits := &exitWriter{runs: map[string]watched{}, done: map[string]bool{}}
	tasks, err := task.NewTaskService(ctx, exits, sd)
	if err != nil {
		return err
	}
	if runc.Monitor, err = newCommands(); err != nil {
		return err
	}
	svc := newService(tasks, exits)
	clients := &peers{}
	server, err := ttrpc.NewServer(ttrpc.WithServerHandshaker(clients))
	if err != nil {
		return err
	}
	taskapi.RegisterTTRPCTaskService(server, svc)
	go exitWhenIdle(ctx, sd, clients, svc)
	go exitAfterSIGTERM(ctx, sd, clients, svc, sigterm)
	serve := make(chan error, 1)
	go func() { serve <- server.Serve(ctx, listener) }()
	select {
	case <-sd.Done():
		return nil
	case err := <-serve:
		return err
	}
}

func reap(ctx context.Context, signals <-chan os.Signal) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-signals:
			if err := reaper.Reap(); err != nil {
				log.L.WithError(err).Error("children were not reaped")
			}
		}
	}
}

// exitWhenIdle shuts the shim down when it has neither containers nor clients. It also returns free memory to
// the OS after activity.
func exitWhenIdle(ctx context.Context, sd shutdown.Service, clients *peers, svc *service) {
	tick := time.NewTicker(idleTimeout / 2)
	defer tick.Stop()
	idleTicks := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if svc.takeBusy() {
			debug.FreeOSMemory()
		}
		if svc.count() > 0 || clients.open() > 0 {
			idleTicks = 0
			continue
		}
		if idleTicks++; idleTicks == 2 { // two ticks are idleTimeout
			sd.Shutdown()
			return
		}
	}
}

// exitAfterSIGTERM shuts the shim down after SIGTERM, once no container runs and no daemon is connected. A
// host that shuts down sends SIGTERM to all remaining processes, and should not have to wait for the shim. The
// containers' exit statuses are in their files.
func exitAfterSIGTERM(ctx context.Context, sd shutdown.Service, clients *peers, svc *service, sigterm <-chan os.Signal) {
	select {
	case <-ctx.Done():
		return
	case <-sigterm:
	}
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for svc.running() > 0 || clients.open() > 0 {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
	sd.Shutdown()
}

// peers accepts connections from the same user only, and counts the open ones.
type peers struct {
	mu sync.Mutex
	n  int
}

func (p *peers) open() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.n
}

func (p *peers) add(d int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.n += d
}

// Handshake implements ttrpc.Handshaker.
func (p *peers) Handshake(ctx context.Context, c net.Conn) (net.Conn, any, error) {
	c, info, err := ttrpc.UnixSocketRequireSameUser().Handshake(ctx, c)
	if err != nil {
		return nil, nil, err
	}
	p.add(1)
	return &countedConn{Conn: c, peers: p}, info, nil
}

type countedConn struct {
	net.Conn
	peers *peers
	once  sync.Once
}

func (c *countedConn) Close() error {
	c.once.Do(func() { c.peers.add(-1) })
	return c.Conn.Close()
}

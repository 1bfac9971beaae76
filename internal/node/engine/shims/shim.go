package shims

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/ttrpc"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// Shim is one shim process. If it does not answer, its containers may still run. They have ended only when
// Gone is closed.
type Shim struct {
	Name string
	// Tasks calls the shim, and reconnects if necessary. If the shim does not answer, the error is
	// errdefs.ErrUnavailable, and it is unknown whether the call has an effect.
	Tasks taskapi.TTRPCTaskService
	// Gone is closed when the kernel refuses connections to the shim's socket: no process has it any
	// more. The end of the pool does not close it.
	Gone chan struct{}

	socket       string
	disconnected chan struct{} // closed when the pool disconnects
	ioLock       keylock.Mutex // held while a connection is made
	conn         atomic.Pointer[connection]
	// unresponsive is set while the shim does not answer. It gets no new containers then.
	unresponsive atomic.Bool
	used         int    // the number of its containers; guarded by the pool's mu
	program      string // the path of its program; "" if unknown. See Pool.isOutdated
}

// connection is one connection to a shim.
type connection struct {
	taskapi.TTRPCTaskService
	client *ttrpc.Client
}

func (p *Pool) newShim(name string) *Shim {
	s := &Shim{
		Name: name, socket: filepath.Join(p.cfg.Dir, name, "s"),
		Gone: make(chan struct{}), disconnected: make(chan struct{}), ioLock: keylock.NewMutex(),
	}
	s.Tasks = tasks{s: s, timeout: p.cfg.Timeout}
	return s
}

var (
	errGone         = errs.NotFoundf("the shim is gone")
	errDisconnected = errs.Unavailablef("the daemon has disconnected from the shim")
	errUnresponsive = errs.Unavailablef("the shim does not answer")
)

// Unresponsive reports whether the shim did not answer a call, and has not answered since.
func (s *Shim) Unresponsive() bool { return s.unresponsive.Load() }

// Unanswered reports whether err means that a shim did not answer, so that it is unknown whether the call has
// an effect.
func Unanswered(err error) bool {
	return errors.Is(err, errUnresponsive) || errors.Is(err, errDisconnected) ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// connect returns the connection to the shim, a new one if there is none. If the kernel refuses it, the shim
// is gone: a shim has its socket from its first to its last instruction, even while it is stopped.
func (s *Shim) connect(ctx context.Context) (*connection, error) {
	if err := s.ioLock.LockContext(ctx); err != nil {
		return nil, err
	}
	defer s.ioLock.Unlock()
	if l := s.conn.Load(); l != nil {
		return l, nil
	}
	conn, err := s.dial(ctx)
	if err != nil {
		return nil, err
	}
	l := &connection{}
	l.client = ttrpc.NewClient(conn, ttrpc.WithOnClose(func() { s.connectionClosed(l) }))
	l.TTRPCTaskService = taskapi.NewTTRPCTaskClient(l.client)
	s.conn.Store(l)
	return l, nil
}

// retryInterval is the time between attempts to connect, if the shim's queue is full or this process has no
// descriptor left.
const retryInterval = 100 * time.Millisecond

func (s *Shim) dial(ctx context.Context) (net.Conn, error) {
	var d net.Dialer
	for {
		switch {
		case closed(s.Gone):
			return nil, errGone
		case closed(s.disconnected):
			return nil, errDisconnected
		}
		conn, err := d.DialContext(ctx, "unix", s.socket)
		switch {
		case err == nil:
			return conn, nil
		case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, os.ErrNotExist):
			close(s.Gone)
			return nil, errGone
		}
		if poll.Sleep(ctx, retryInterval) != nil {
			return nil, ctx.Err()
		}
	}
}

// connectionClosed finds out why a connection was closed: it reconnects, or closes Gone.
func (s *Shim) connectionClosed(l *connection) {
	s.ioLock.Lock() // it may be closed before connect has stored it
	s.conn.CompareAndSwap(l, nil)
	s.ioLock.Unlock()
	_, _ = s.connect(context.Background())
}

// disconnect closes the connection. The shim goes on running.
func (s *Shim) disconnect() {
	s.ioLock.Lock()
	defer s.ioLock.Unlock()
	if !closed(s.disconnected) {
		close(s.disconnected)
	}
	if l := s.conn.Load(); l != nil {
		_ = l.client.Close()
	}
}

// poll calls the shim until it answers or is gone.
func (s *Shim) poll() {
	for !closed(s.Gone) && !closed(s.disconnected) {
		if _, err := s.Tasks.Connect(context.Background(), &taskapi.ConnectRequest{}); err == nil {
			return
		}
		select {
		case <-time.After(retryInterval):
		case <-s.disconnected:
		}
	}
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

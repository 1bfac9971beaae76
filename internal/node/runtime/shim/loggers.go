package shim

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"

	"github.com/containerd/containerd/v2/pkg/sys/reaper"

	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

// loggers manages the logger process, which all containers of this shim share. It starts the logger on demand,
// and again if it has died.
type loggers struct {
	mu      sync.Mutex
	control *net.UnixConn // nil while no logger is running
}

// open implements stdio.OpenFeed.
func (l *loggers) open(target string, starting bool) (*stdio.Feed, error) {
	for mayRetry := true; ; mayRetry = false {
		control, err := l.ensureRunning()
		if err != nil {
			return nil, err
		}
		feed, err := stdio.DialFeed(control, target, starting)
		if err == nil || !mayRetry || !stdio.IsClosed(err) {
			return feed, err
		}
		l.forget(control) // the logger died but has not been reaped yet
	}
}

func (l *loggers) forget(control *net.UnixConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = control.Close()
	if l.control == control {
		l.control = nil
	}
}

// ensureRunning returns the control socket of the logger, and starts the logger if none runs.
func (l *loggers) ensureRunning() (*net.UnixConn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.control != nil {
		return l.control, nil
	}
	ours, theirs, err := stdio.Pair()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(filepath.Join(filepath.Dir(self), "skep-logger"))
	cmd.Stderr = os.Stderr
	cmd.ExtraFiles = []*os.File{theirs}
	exits, err := reaper.Default.Start(cmd)
	if err != nil {
		_ = ours.Close()
		return nil, err
	}
	l.control = ours
	go func() {
		_, _ = reaper.Default.Wait(cmd, exits)
		l.forget(ours)
	}()
	return ours, nil
}

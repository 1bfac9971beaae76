package plugin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/time/rate"

	"github.com/skep-dev/skep/internal/disk/socketfile"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	startTimeout  = 30 * time.Second // for a plugin to listen on its socket
	probeInterval = 10 * time.Second
	probeTimeout  = 5 * time.Second
	firstDelay    = time.Second // before the second restart in a row; it doubles
	maxDelay      = time.Minute
	maxLine       = 1 << 10 // bytes of a line of output that are shown
)

// supervisor keeps one plugin running. The engine's restart policy is not used, because it would not remove the
// plugin's old socket and dead FUSE mounts before a restart.
type supervisor struct {
	*instance
	timeout  time.Duration
	first    chan error // gets the result of the first start
	failures int        // in a row
	lastErr  error
}

// report passes the result of a start to s.first. It does not block: a result is dropped while another is unread.
func (s *supervisor) report(err error) {
	select {
	case s.first <- err:
	default:
	}
}

// run restarts the plugin whenever it ends, until ctx does. A plugin that was running is restarted at once after its
// first failure in a row; all other restarts back off.
func (s *supervisor) run(ctx context.Context) {
	for {
		err := s.runOnce(ctx)
		if ctx.Err() != nil {
			s.report(errClosed)
			return
		}
		if errors.Is(err, errLost) {
			continue
		}
		s.store.cfg.Log.Warn("plugin failed", "plugin", s.name, "err", withDetails(err))
		s.report(err)
		wasRunning := s.currentStatus().running
		if s.failures, s.lastErr = s.failures+1, err; s.failures > 1 || !wasRunning {
			s.setStatus(status{err: err})
			if poll.Sleep(ctx, min(firstDelay<<min(max(s.failures-2, 0), 10), maxDelay)) != nil {
				return
			}
		}
		s.setStatus(status{starting: make(chan struct{}), err: err})
	}
}

// errLost means that the container of an earlier daemon has ended, as with a reboot. That is no failure of the plugin.
var errLost = errors.New("it has ended while the daemon did not run")

// runOnce starts the plugin's container unless an earlier daemon has left it running, and returns why it has ended.
func (s *supervisor) runOnce(ctx context.Context) error {
	e, err := s.store.containers.engine(ctx)
	if err != nil {
		return err
	}
	since := time.Now()
	c, err := e.Inspect(ctx, s.container(), false)
	adopted := err == nil && c.State.Running
	if !adopted {
		if err := s.launch(ctx, e); err != nil {
			return detailedError{errors.New("it cannot be started"), []string{err.Error()}}
		}
	}
	var output sync.WaitGroup
	defer output.Wait()
	followCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	exited, err := e.Wait(followCtx, s.container(), container.WaitConditionNotRunning)
	if err != nil {
		return err
	}
	output.Go(func() { s.logOutput(followCtx, e, since) })
	err = s.watch(ctx, exited)
	if ctx.Err() != nil {
		return err
	}
	if stopErr := e.Stop(ctx, s.container(), engine.StopOptions{}); stopErr != nil { // it may run without a socket
		return errors.Join(err, stopErr)
	}
	// An adopted container that has ended before its socket was ever reached counts as lost, not as failed.
	if output.Wait(); adopted && !s.currentStatus().running {
		return errLost
	}
	return detailedError{err, s.lastLines(ctx, e, since)}
}

func (s *supervisor) launch(ctx context.Context, e *engine.Engine) error {
	rec := s.record()
	req, err := s.request(rec)
	if err != nil {
		return err
	}
	if err := s.prepareDirs(&rec.Config); err != nil {
		return err
	}
	if err := s.store.containers.define(ctx, s.container(), req); err != nil {
		return err
	}
	return e.Start(ctx, s.container())
}

// watch waits for the plugin's socket, and then probes it until the plugin exits.
func (s *supervisor) watch(ctx context.Context, exited <-chan engine.WaitResult) error {
	tick, startDeadline := time.NewTicker(20*time.Millisecond), time.After(s.timeout)
	defer tick.Stop()
	for listens := false; ; {
		select {
		case result := <-exited: // also when ctx ends
			return fmt.Errorf("it has exited with code %d", result.ExitCode)
		case <-startDeadline:
			return fmt.Errorf("it did not listen on its socket %s within %s", s.record().Config.Interface.Socket, s.timeout)
		case <-tick.C:
		}
		if listens {
			s.probe(ctx)
		} else if conn, err := socketfile.Dial(ctx, s.socket()); err == nil {
			_ = conn.Close()
			listens, startDeadline = true, nil
			tick.Reset(probeInterval)
			s.markRunning()
		}
	}
}

// markRunning records that the plugin listens on its socket. After repeated failures, the last error stays in the
// status until the next probe.
func (s *supervisor) markRunning() {
	st := status{running: true}
	if s.failures > 1 {
		st.err = s.lastErr
	}
	s.setStatus(st)
	s.report(nil)
	s.store.cfg.Log.Info("plugin is running", "plugin", s.name)
}

// probe records whether the plugin answers, and resets the count of failures, since the plugin has run for
// probeInterval. It does not restart a plugin that hangs, since that would break its mounts.
func (s *supervisor) probe(ctx context.Context) {
	var err error
	if s.failures = 0; !s.answers(ctx) && ctx.Err() == nil {
		err = errHangs
	}
	if previous := s.currentStatus().err; !errors.Is(previous, err) {
		s.setStatus(status{running: true, err: err})
	}
}

// answers sends the plugin the beginning of its protocol, and reports whether it reacts in any way.
func (s *supervisor) answers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := socketfile.Dial(ctx, s.socket())
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })()
	hello := "POST /Plugin.Activate HTTP/1.1\r\nHost: plugin\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
	if kinds, _ := kindsOf(new(s.record().Config)); slices.Contains(kinds, pluginclient.CSI) {
		hello = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00" // the preface, and empty settings
	}
	if _, err = io.WriteString(conn, hello); err == nil {
		_, err = conn.Read(make([]byte, 4<<10))
	}
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

// logOutput copies the plugin's output to the daemon's log, at a limited rate.
func (s *supervisor) logOutput(ctx context.Context, e *engine.Engine, since time.Time) {
	limit := rate.NewLimiter(20, 1000) // 20 lines per second, after a burst of 1000
	opts := engine.LogsOptions{Stdout: true, Stderr: true, Follow: true, Tail: -1, Since: since}
	_ = e.Logs(ctx, s.container(), opts, nil, func(l engine.LogEntry) error { // the plugin works even if this fails
		if limit.Allow() {
			s.store.cfg.Log.Info("output of a plugin", "plugin", s.name, "line", clipLine(l))
		}
		return nil
	})
}

func (s *supervisor) lastLines(ctx context.Context, e *engine.Engine, since time.Time) (lines []string) {
	opts := engine.LogsOptions{Stdout: true, Stderr: true, Tail: 3, Since: since}
	_ = e.Logs(ctx, s.container(), opts, nil, func(l engine.LogEntry) error { // the error is complete without them
		if len(lines) < opts.Tail {
			lines = append(lines, clipLine(l))
		}
		return nil
	})
	return lines
}

func clipLine(l engine.LogEntry) string {
	return strings.TrimSpace(sanitize.Cut(string(l.Line), maxLine))
}

// detailedError is an error with the plugin's last lines of output, or the engine's error. They may contain the plugin's
// settings, so only withDetails shows them.
type detailedError struct {
	error
	lines []string
}

// withDetails returns the text of an error for admins.
func withDetails(err error) string {
	if e, ok := errors.AsType[detailedError](err); ok && len(e.lines) > 0 {
		return err.Error() + ": " + strings.Join(e.lines, " | ")
	}
	return err.Error()
}

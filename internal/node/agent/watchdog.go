package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	pingInterval = 10 * time.Second
	pingTimeout  = 5 * time.Second
	// A gateway hangs if it misses idleMisses pings in a row while it does not try to run, or maxMisses in any state.
	idleMisses, maxMisses = 3, 60
)

// watchGateway is watch, and also kills a gateway that cannot serve. A health check in the spec would start a process
// each time.
func (r *stepRun) watchGateway(ctx context.Context) outcome {
	watching, cancel := context.WithCancel(ctx)
	fault := make(chan string, 1)
	go func() {
		fault <- r.awaitGatewayFault(watching)
		cancel()
	}()
	out := r.watch(watching)
	cancel()
	reason := <-fault
	if reason == "" {
		return out
	}
	r.a.log.Warn("killing the gateway", "task", r.task.ID, "reason", reason)
	if err := r.a.cfg.Runtime.Stop(ctx, r.ref(), new(0)); err != nil {
		return outcome{err: err}
	}
	c, err := r.a.cfg.Runtime.Inspect(ctx, r.ref())
	return outcome{err: err, status: func(st cluster.Status) cluster.Status { return ended(st, c, reason) }}
}

// awaitGatewayFault returns why the gateway must end, or "" when ctx ends.
func (r *stepRun) awaitGatewayFault(ctx context.Context) string {
	settings, err := cluster.GatewaySettingsIn(r.task.Spec)
	for err == nil && poll.Sleep(ctx, pingInterval) == nil {
		if len(r.a.cfg.Health.Details(health.Removed)) > 0 { // a closed port sends clients to another node
			return "this node was removed from the swarm"
		}
		for misses, idle := 1, 0; r.a.cfg.Sockets.MissesPing(ctx, settings.HTTPPort); misses++ {
			c, err := r.a.cfg.Runtime.Inspect(ctx, r.ref())
			if idle++; err != nil || c.State != container.StatePaused && isBusy(c.PID) {
				idle = 0
			}
			if idle == idleMisses || misses == maxMisses {
				return "the gateway stopped answering requests"
			}
		}
	}
	return ""
}

// missesPing reports whether the HTTP server on a port of this host leaves a request unanswered. Gateways of all
// versions answer "OPTIONS *", and neither log nor count it.
func missesPing(ctx context.Context, port uint16) bool {
	deadline := time.Now().Add(pingTimeout)
	conn, err := (&net.Dialer{Deadline: deadline, KeepAlive: -1}).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil { // either the accept queue is full, or a firewall is in the way, which a new gateway would not change
		queued, _ := listening(os.Getpid())
		return os.IsTimeout(err) && queued[uint32(port)] > 0
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_ = conn.SetDeadline(deadline)
	if _, err = io.WriteString(conn, "OPTIONS * HTTP/1.0\r\n\r\n"); err == nil {
		_, err = conn.Read(make([]byte, 256))
	}
	return errors.Is(err, os.ErrDeadlineExceeded)
}

// isBusy reports whether a thread of a process runs, or waits for a CPU or a disk.
func isBusy(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	return slices.ContainsFunc(threads, func(file string) bool {
		status, _ := os.ReadFile(file) // the thread may have ended
		return bytes.Contains(status, []byte("\nState:\tR")) || bytes.Contains(status, []byte("\nState:\tD"))
	})
}

//go:build root

package engine

import (
	"bufio"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/hostinfo"
)

// syslogServer starts a local syslog server, and returns its address and the numbers that it receives.
func syslogServer(t *testing.T) (address string, numbers <-chan int) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	got := make(chan int, 10000)
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				for in := bufio.NewScanner(c); in.Scan(); {
					_, text, _ := strings.Cut(in.Text(), "tick ")
					if n, err := strconv.Atoi(text); err == nil {
						got <- n
					}
				}
			}()
		}
	}()
	return "tcp://" + ln.Addr().String(), got
}

func logsTo(driver string, opts ...string) func(*CreateRequest) {
	return func(q *CreateRequest) {
		lc := container.LogConfig{Type: driver, Config: map[string]string{}}
		for i := 0; i < len(opts); i += 2 {
			lc.Config[opts[i]] = opts[i+1]
		}
		q.Request.HostConfig.LogConfig = lc
	}
}

// TestCollectorWithoutDaemon checks that lines reach a collector while no daemon runs, and again after the
// logger was killed. `docker logs` has all lines.
func TestCollectorWithoutDaemon(t *testing.T) {
	r := newRig(t)
	address, numbers := syslogServer(t)
	id := r.run([]string{"sh", "-c", "i=0; while :; do i=$((i+1)); echo tick $i; sleep 0.01; done"}, logsTo(hostinfo.LogSyslog, "syslog-address", address))
	last := 0
	read := func(more int) {
		t.Helper()
		for until := last + more; last < until; {
			select {
			case n := <-numbers:
				if n != last+1 {
					t.Fatalf("after line %d comes %d", last, n)
				}
				last = n
			case <-time.After(time.Minute):
				t.Fatalf("nothing came after line %d", last)
			}
		}
	}
	read(10)
	r.reopen(func() {
		for len(numbers) > 0 {
			read(1)
		}
		read(50)
	})
	read(10)
	shim := r.inspect(id).State.Pid
	logger := loggerOf(t, shim)
	kill9(t, logger)
	gaps := 0 // only the lines that the logger had buffered are lost
	for range 100 {
		select {
		case n := <-numbers:
			if n != last+1 {
				gaps++
			}
			last = n
		case <-time.After(time.Minute):
			t.Fatal("nothing came from another logger")
		}
	}
	if now := loggerOf(t, shim); gaps > 1 || now == 0 || now == logger {
		t.Errorf("%d gaps; the logger was %d and is %d", gaps, logger, now)
	}
	text := r.logs(id)
	if !strings.HasPrefix(text, "tick 1\ntick 2\n") || strings.Count(text, "\n") < last {
		t.Errorf("the log has %d lines, the collector had %d", strings.Count(text, "\n"), last)
	}
	if p := r.inspect(id).LogPath; p != "" {
		t.Errorf("LogPath = %s, want none", p)
	}
}

// loggerOf returns the PID of the logger process of a container's shim, or 0 if there is none.
func loggerOf(t *testing.T, pid int) int {
	t.Helper()
	shim := parentOf(pid)
	all, err := filepath.Glob("/proc/[0-9]*/exe")
	if err != nil || shim == 0 {
		t.Fatalf("the shim of %d is %d, %v", pid, shim, err)
	}
	for _, exe := range all {
		if to, err := os.Readlink(exe); err == nil && strings.HasSuffix(to, "/skep-logger") {
			if n, _ := strconv.Atoi(strings.Split(exe, "/")[2]); parentOf(n) == shim {
				return n
			}
		}
	}
	return 0
}

func parentOf(pid int) int {
	data, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status") // it may have ended
	_, after, _ := strings.Cut(string(data), "\nPPid:\t")
	line, _, _ := strings.Cut(after, "\n")
	n, _ := strconv.Atoi(line)
	return n
}

// TestUnreachableCollector checks that a container that must not lose lines fails to start with Docker's
// message. One that may lose lines starts and exits normally.
func TestUnreachableCollector(t *testing.T) {
	r := newRig(t)
	opts := []string{"fluentd-address", "127.0.0.1:1", "cache-disabled", "true"}
	id := r.create([]string{"echo", "x"}, logsTo(hostinfo.LogFluentd, opts...))
	want := "failed to create task for container: failed to initialize logging driver: dial tcp 127.0.0.1:1: connect: connection refused"
	if err := r.Start(t.Context(), id); err == nil || err.Error() != want {
		t.Errorf("%v\nwant %s", err, want)
	}
	id = r.run([]string{"sh", "-c", "yes | head -c 10000000; exit 7"}, logsTo(hostinfo.LogFluentd, append(opts, "mode", "non-blocking")...))
	if code := r.end(id); code != 7 {
		t.Errorf("exit code %d", code)
	}
	err := r.Logs(t.Context(), id, LogsOptions{Stdout: true, Tail: -1}, nil, func(LogEntry) error { return io.EOF })
	if err == nil || err.Error() != "configured logging driver does not support reading" {
		t.Errorf("a log that is not kept: %v", err)
	}
}

// TestStalledCollector uses a collector that accepts connections and reads nothing. It blocks the container's
// output, but neither a stop nor reading the log.
func TestStalledCollector(t *testing.T) {
	r := newRig(t)
	path := filepath.Join(r.cfg.DataRoot, "deaf")
	ln, err := net.Listen("unix", path)
	r.must(err)
	defer ln.Close()
	id := r.run([]string{"sh", "-c", "i=0; while :; do i=$((i+1)); echo tick $i; done"}, logsTo(hostinfo.LogSyslog, "syslog-address", "unix://"+path))
	size, still := 0, 0
	eventually(t, "the container's output is blocked", func() bool {
		before := size
		if size = len(r.logs(id)); size > before {
			still = 0
		}
		still++
		return size > 0 && still > 20
	})
	timeout := 0
	r.must(r.Stop(t.Context(), id, StopOptions{Timeout: &timeout}))
	if code := r.end(id); code != 137 {
		t.Errorf("exit code %d", code)
	}
	text := r.logs(id)
	if lines := strings.Split(text, "\n"); len(text) < size || lines[len(lines)-2] != "tick "+strconv.Itoa(len(lines)-1) {
		t.Errorf("the container had written %d bytes when it was blocked, the log has %d; want no loss", size, len(text))
	}
}

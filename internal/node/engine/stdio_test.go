//go:build root

package engine

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/engine/bundle"
)

func TestExec(t *testing.T) {
	r := newRig(t)
	id := r.run([]string{"sleep", "1000"}, func(q *CreateRequest) { q.Request.Config.Env = []string{"A=1"} })
	if out, code := r.exec(id, "sh", "-c", "echo $A; echo err >&2; exit 9"); code != 9 || !strings.Contains(out, "1\n") || !strings.Contains(out, "err\n") {
		t.Errorf("exec: %q %d", out, code)
	}
	for cmd, want := range map[string]int{"nosuch": 127, "/bin/noexec": 126} {
		xid, err := r.ExecCreate(t.Context(), id, container.ExecCreateRequest{Cmd: []string{cmd}, AttachStdout: true})
		r.must(err)
		err = r.ExecStart(t.Context(), xid, false, nil, Streams{Stdout: io.Discard}, nil)
		if err == nil || !strings.HasPrefix(err.Error(), "OCI runtime exec failed: exec failed: ") {
			t.Errorf("exec %s: %v", cmd, err)
		}
		if insp, err := r.ExecInspect(t.Context(), xid); err != nil || insp.ExitCode == nil || *insp.ExitCode != want {
			t.Errorf("exec %s: exit code %v, want %d", cmd, insp.ExitCode, want)
		}
	}
	// The process's input ends with the client's.
	xid, err := r.ExecCreate(t.Context(), id, container.ExecCreateRequest{Cmd: []string{"cat"}, AttachStdin: true, AttachStdout: true, User: "bee", WorkingDir: "/tmp"})
	r.must(err)
	var out bytes.Buffer
	r.must(r.ExecStart(t.Context(), xid, false, nil, Streams{Stdin: io.NopCloser(strings.NewReader("hello")), Stdout: &out}, nil))
	if out.String() != "hello" {
		t.Errorf("cat: %q", out.String())
	}
	if err := r.ExecStart(t.Context(), xid, false, nil, Streams{}, nil); !errdefs.IsConflict(err) {
		t.Errorf("second start: %v", err)
	}
	// A detached exec keeps running, and may write output that is never read.
	for _, tty := range []bool{false, true} {
		xid, err = r.ExecCreate(t.Context(), id, container.ExecCreateRequest{Cmd: []string{"sh", "-c", "echo x && echo x >&2 && sleep 1000"}, Tty: tty})
		r.must(err)
		r.must(r.ExecStart(t.Context(), xid, true, nil, Streams{}, nil))
		eventually(t, "the detached exec", func() bool {
			out, _ := r.exec(id, "ps")
			return strings.Count(out, "sleep 1000") >= map[bool]int{false: 2, true: 3}[tty]
		})
	}
	if ids := r.inspect(id).ExecIDs; len(ids) != 2 {
		t.Errorf("execs %v, want the two that run", ids)
	}
	r.must(r.Kill(t.Context(), id, ""))
	// Its exit code is known after its container has exited, but it cannot be resized.
	eventually(t, "the detached exec's end", func() bool {
		insp, err := r.ExecInspect(t.Context(), xid)
		return err == nil && insp.ExitCode != nil && *insp.ExitCode == 137
	})
	if err := r.ExecResize(t.Context(), xid, 10, 10); !errdefs.IsConflict(err) {
		t.Errorf("resize of an exec in a stopped container: %v", err)
	}
	if _, err := r.ExecCreate(t.Context(), id, container.ExecCreateRequest{Cmd: []string{"true"}}); !errdefs.IsConflict(err) {
		t.Errorf("exec in a stopped container: %v", err)
	}
}

// TestAttach attaches before the start, as docker run does, and misses nothing.
func TestAttach(t *testing.T) {
	r := newRig(t)
	id := r.create([]string{"sh", "-c", "echo first; cat; echo last >&2"}, func(q *CreateRequest) {
		q.Request.Config.OpenStdin, q.Request.Config.StdinOnce = true, true
	})
	var out, errs bytes.Buffer
	ready := make(chan struct{})
	done := make(chan error, 1)
	go func() {
		done <- r.Attach(t.Context(), id, AttachOptions{
			Stream: true, Ready: func() { close(ready) },
			Streams: Streams{Stdin: io.NopCloser(strings.NewReader("middle\n")), Stdout: &out, Stderr: &errs},
		})
	}()
	<-ready
	r.must(r.Start(t.Context(), id))
	r.must(<-done)
	if code := r.end(id); code != 0 || out.String() != "first\nmiddle\n" || errs.String() != "last\n" {
		t.Errorf("code %d, stdout %q, stderr %q", code, out.String(), errs.String())
	}
	// A later attach with logs gets the earlier output.
	out.Reset()
	r.must(r.Attach(t.Context(), id, AttachOptions{Logs: true, Streams: Streams{Stdout: &out}}))
	if out.String() != "first\nmiddle\n" {
		t.Errorf("replay %q", out.String())
	}
}

func TestTerminal(t *testing.T) {
	r := newRig(t)
	id := r.create([]string{"sh"}, func(q *CreateRequest) {
		q.Request.Config.Tty, q.Request.Config.OpenStdin = true, true
		q.Request.HostConfig.ConsoleSize = [2]uint{30, 100}
	})
	in, typed := io.Pipe()
	var out lockedBuffer
	done := make(chan error, 1)
	ready := make(chan struct{})
	go func() {
		done <- r.Attach(t.Context(), id, AttachOptions{Stream: true, Ready: func() { close(ready) }, Streams: Streams{Stdin: in, Stdout: &out}})
	}()
	<-ready
	r.must(r.Start(t.Context(), id))
	fmt.Fprint(typed, "stty size; echo term=$TERM\n")
	eventually(t, "the terminal's size", func() bool {
		return strings.Contains(out.String(), "30 100") && strings.Contains(out.String(), "term=xterm\r\n")
	})
	r.must(r.Resize(t.Context(), id, 40, 120))
	fmt.Fprint(typed, "stty size\n")
	eventually(t, "the new size", func() bool { return strings.Contains(out.String(), "40 120") })
	fmt.Fprint(typed, "\x10\x11") // ctrl-p ctrl-q
	r.must(<-done)
	if !r.inspect(id).State.Running {
		t.Error("detaching ended the container")
	}
	// Attach again, and end it.
	in, typed = io.Pipe()
	go func() {
		done <- r.Attach(t.Context(), id, AttachOptions{Stream: true, Streams: Streams{Stdin: in, Stdout: &out}})
	}()
	fmt.Fprint(typed, "exit 6\n")
	r.must(<-done)
	if code := r.end(id); code != 6 {
		t.Errorf("exit code %d", code)
	}
	// An exec with a terminal.
	id = r.run([]string{"sleep", "1000"}, nil)
	xid, err := r.ExecCreate(t.Context(), id, container.ExecCreateRequest{Cmd: []string{"sh", "-c", "stty size; id -u"}, Tty: true, AttachStdout: true})
	r.must(err)
	var xout bytes.Buffer
	r.must(r.ExecStart(t.Context(), xid, false, &[2]uint{20, 50}, Streams{Stdout: &xout}, nil))
	if xout.String() != "20 50\r\n0\r\n" {
		t.Errorf("exec with a terminal: %q", xout.String())
	}
	// An exec has TERM only if it has a terminal itself, whatever the container has.
	id = r.run([]string{"sleep", "1000"}, func(q *CreateRequest) { q.Request.Config.Tty = true })
	if env, _ := r.exec(id, "env"); strings.Contains(env, "TERM=") {
		t.Errorf("an exec without a terminal has %q", env)
	}
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func TestLogRotation(t *testing.T) {
	r := newRig(t)
	id := r.run([]string{"sh", "-c", "for i in $(seq 1 500); do echo line $i; done; printf end"}, func(q *CreateRequest) {
		q.Request.HostConfig.LogConfig = container.LogConfig{Type: "json-file", Config: map[string]string{"max-size": "8k", "max-file": "3"}}
	})
	r.end(id)
	files, err := filepath.Glob(r.deps.records.LogPath(id) + "*")
	r.must(err)
	if len(files) != 3 {
		t.Fatalf("files: %v", files)
	}
	for _, f := range files {
		if st, err := os.Stat(f); err != nil || st.Size() > 8<<10 {
			t.Errorf("%s: %d bytes", f, st.Size())
		}
	}
	got := strings.Split(r.logs(id), "\n")
	if got[len(got)-1] != "end" || got[len(got)-2] != "line 500" || len(got) < 200 {
		t.Errorf("end of the log: %q of %d", got[len(got)-3:], len(got))
	}
	for i := 1; i < len(got)-1; i++ { // no gap between the files
		var a, b int
		fmt.Sscanf(got[i-1], "line %d", &a)
		fmt.Sscanf(got[i], "line %d", &b)
		if b != a+1 {
			t.Fatalf("gap: %q, %q", got[i-1], got[i])
		}
	}
	for _, n := range []int{0, 1, 2, 100, 250, 10_000} {
		var lines []string
		r.must(r.Logs(t.Context(), id, LogsOptions{Stdout: true, Stderr: true, Tail: n}, nil, func(e LogEntry) error {
			lines = append(lines, string(e.Line))
			return nil
		}))
		if want := min(n, len(got)); len(lines) != want {
			t.Errorf("tail %d: %d lines, want %d", n, len(lines), want)
		}
	}
}

func TestLogFollow(t *testing.T) {
	r := newRig(t)
	id := r.run([]string{"sh", "-c", "echo one; cat >/dev/null; echo two; echo three >&2"}, func(q *CreateRequest) {
		q.Request.Config.OpenStdin, q.Request.Config.StdinOnce = true, true
	})
	eventually(t, "the first line", func() bool { return r.logs(id) == "one\n" })
	var out lockedBuffer
	done := make(chan error, 1)
	tty := true
	go func() {
		done <- r.Logs(t.Context(), id, LogsOptions{Stdout: true, Stderr: true, Follow: true, Tail: -1}, func(b bool) { tty = b }, func(e LogEntry) error {
			_, err := fmt.Fprintf(&out, "%s %s", e.Stream, e.Line)
			return err
		})
	}()
	eventually(t, "the first line followed", func() bool { return out.String() == "stdout one\n" })
	r.must(r.Attach(t.Context(), id, AttachOptions{Stream: true, Streams: Streams{Stdin: io.NopCloser(strings.NewReader(""))}}))
	r.must(<-done)
	if s := out.String(); !strings.Contains(s, "stdout two\n") || !strings.Contains(s, "stderr three\n") || tty {
		t.Errorf("followed: %q", s)
	}
	// Since and until.
	now := time.Now()
	n := 0
	count := func(LogEntry) error { n++; return nil }
	r.must(r.Logs(t.Context(), id, LogsOptions{Stdout: true, Stderr: true, Tail: -1, Since: now}, nil, count))
	r.must(r.Logs(t.Context(), id, LogsOptions{Stdout: true, Stderr: true, Tail: -1, Until: now.Add(-time.Hour)}, nil, count))
	if n != 0 {
		t.Errorf("%d lines outside the time asked for", n)
	}
	none := r.run([]string{"echo", "x"}, func(q *CreateRequest) { q.Request.HostConfig.LogConfig.Type = "none" })
	r.end(none)
	err := r.Logs(t.Context(), none, LogsOptions{Stdout: true}, nil, count)
	if err == nil || err.Error() != "configured logging driver does not support reading" {
		t.Errorf("log driver none: %v", err)
	}
}

// TestBigOutput checks that a client that reads late loses nothing, and that a container with much output is
// not blocked by a log that no client follows.
func TestBigOutput(t *testing.T) {
	r := newRig(t)
	id := r.create([]string{"sh", "-c", "dd if=/dev/zero bs=1024 count=4096 2>/dev/null"}, nil)
	pr, pw := io.Pipe()
	ready := make(chan struct{})
	done := make(chan error, 1)
	go func() {
		err := r.Attach(context.WithoutCancel(t.Context()), id, AttachOptions{Stream: true, Ready: func() { close(ready) }, Streams: Streams{Stdout: pw}})
		pw.Close()
		done <- err
	}()
	<-ready
	r.must(r.Start(t.Context(), id))
	n, err := io.Copy(io.Discard, pr)
	r.must(err)
	r.must(<-done)
	if n != 4<<20 {
		t.Errorf("%d bytes, want %d", n, 4<<20)
	}
	r.end(id)
	if got := len(r.logs(id)); got != 4<<20 {
		t.Errorf("%d bytes in the log", got)
	}
}

// TestExitIsRecordedBeforeStreamsEnd checks that a client that reads any stream to its end then gets the
// right state.
func TestExitIsRecordedBeforeStreamsEnd(t *testing.T) {
	r := newRig(t)
	for what, follow := range map[string]func(id string) error{
		"attach": func(id string) error {
			return r.Attach(t.Context(), id, AttachOptions{Stream: true, Streams: Streams{Stdin: io.NopCloser(strings.NewReader("")), Stdout: io.Discard}})
		},
		"logs": func(id string) error {
			return r.Logs(t.Context(), id, LogsOptions{Stdout: true, Follow: true, Tail: -1}, nil, func(LogEntry) error { return nil })
		},
	} {
		for _, tty := range []bool{false, true} {
			id := r.run([]string{"sh", "-c", "read x; echo last; exit 7"}, func(q *CreateRequest) {
				q.Request.Config.OpenStdin, q.Request.Config.StdinOnce, q.Request.Config.Tty = true, true, tty
			})
			if tty || what == "logs" {
				time.AfterFunc(0, func() { _ = os.WriteFile(bundle.StdinPath(r.all()[0].View()), []byte("\n"), 0) })
			}
			r.must(follow(id))
			if st := r.inspect(id).State; st.Running || st.ExitCode != 7 {
				t.Errorf("%s (tty %v) has ended, and the container is %s with %d", what, tty, st.Status, st.ExitCode)
			}
		}
	}
	id := r.run([]string{"sleep", "1000"}, nil)
	for range 3 {
		if _, code := r.exec(id, "sh", "-c", "echo last; exit 7"); code != 7 {
			t.Errorf("an exec's stream has ended, and its code is %d", code)
		}
	}
}

// TestStalledClientBlocksNothing checks that a client that does not read blocks neither the container, its
// exit nor another client, and still gets all output later.
func TestStalledClientBlocksNothing(t *testing.T) {
	const size = 12 << 20
	r := newRig(t)
	id := r.create([]string{"sh", "-c", "head -c 12582912 /dev/zero"}, func(q *CreateRequest) {
		q.Request.HostConfig.LogConfig.Type = "none"
	})
	attach := func(w io.Writer) chan error {
		done, ready := make(chan error, 1), make(chan struct{})
		go func() {
			done <- r.Attach(t.Context(), id, AttachOptions{Stream: true, Ready: func() { close(ready) }, Streams: Streams{Stdout: w}})
		}()
		<-ready
		return done
	}
	pr, pw := io.Pipe()
	stuck := attach(pw)
	var out bytes.Buffer
	other := attach(&out)
	r.must(r.Start(t.Context(), id))
	r.must(<-other)
	if code := r.end(id); code != 0 || out.Len() != size {
		t.Errorf("code %d, the other client has %d bytes", code, out.Len())
	}
	n, err := io.CopyN(io.Discard, pr, size)
	if err != nil || n != size {
		t.Errorf("the late reader got %d bytes: %v", n, err)
	}
	r.must(<-stuck)
}

// TestLogReplayBlocksNothing checks that a client that is still reading the log does not block the container,
// and gets the output that was written meanwhile.
func TestLogReplayBlocksNothing(t *testing.T) {
	const size = 1_000_000
	r := newRig(t)
	id := r.run([]string{"sh", "-c", "echo first; read x; head -c 1000000 /dev/zero"}, func(q *CreateRequest) {
		q.Request.Config.OpenStdin, q.Request.Config.StdinOnce = true, true
	})
	eventually(t, "the first line", func() bool { return r.logs(id) == "first\n" })
	pr, pw := io.Pipe()
	done := make(chan error, 1)
	go func() {
		err := r.Attach(t.Context(), id, AttachOptions{Logs: true, Stream: true, Streams: Streams{Stdout: pw}})
		pw.Close()
		done <- err
	}()
	if _, err := io.ReadFull(pr, make([]byte, 1)); err != nil { // of the log's first line
		t.Fatal(err)
	}
	r.must(os.WriteFile(bundle.StdinPath(mustFind(t, r, id).View()), []byte("\n"), 0))
	if code := r.end(id); code != 0 {
		t.Errorf("exit code %d", code)
	}
	n, err := io.Copy(io.Discard, pr)
	r.must(err)
	r.must(<-done)
	if want := int64(len("irst\n") + size); n != want {
		t.Errorf("%d bytes, want %d", n, want)
	}
}

// TestAttachWithoutALog checks that a replay without a log is refused, and leaves no connection that would
// block the container.
func TestAttachWithoutALog(t *testing.T) {
	r := newRig(t)
	id := r.run([]string{"sh", "-c", "read x; head -c 1000000 /dev/zero"}, func(q *CreateRequest) {
		q.Request.Config.OpenStdin, q.Request.Config.StdinOnce = true, true
		q.Request.HostConfig.LogConfig.Type = "none"
	})
	err := r.Attach(t.Context(), id, AttachOptions{Logs: true, Stream: true, Streams: Streams{Stdout: io.Discard}})
	if !errdefs.IsNotImplemented(err) {
		t.Errorf("logs of a container without any: %v", err)
	}
	r.must(r.Attach(t.Context(), id, AttachOptions{Stream: true, Streams: Streams{Stdin: io.NopCloser(strings.NewReader("\n"))}}))
	if code := r.end(id); code != 0 {
		t.Errorf("exit code %d", code)
	}
}

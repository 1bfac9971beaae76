package collect

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

// logger runs the logger in this process.
func logger(t *testing.T) stdio.OpenFeed {
	t.Helper()
	ours, theirs, err := stdio.Pair()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ours.Close() })
	c, err := net.FileConn(theirs)
	if err := errors.Join(err, theirs.Close()); err != nil {
		t.Fatal(err)
	}
	go func() { _ = Serve(c.(*net.UnixConn)) }()
	return func(target string, anew bool) (*stdio.Feed, error) { return stdio.DialFeed(ours, target, anew) }
}

// box is a container's output in the shim.
type box struct {
	*stdio.Output
	t              *testing.T
	log            string
	stdout, stderr *io.PipeWriter
}

// start starts a container with a driver and its options, as pairs of key and value.
func start(t *testing.T, open stdio.OpenFeed, driver string, opts ...string) (*box, error) {
	t.Helper()
	target := Target{
		Driver: driver, Options: map[string]string{}, Tag: "the tag", Attrs: map[string]string{"tier": "front"},
		ID: strings.Repeat("0123456789abcdef", 4), Name: "box", Image: "busybox:1", ImageID: "sha256:abc", Command: "sh -c x",
		Created: time.Unix(1, 0).UTC(),
	}
	for i := 0; i < len(opts); i += 2 {
		target.Options[opts[i]] = opts[i+1]
	}
	data, err := json.Marshal(target)
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "collect") // socket paths must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	b := &box{t: t, log: filepath.Join(dir, "log")}
	b.Output, err = stdio.OpenOutput(stdio.Spec{Log: b.log, MaxFiles: 1, Target: string(data), Socket: filepath.Join(dir, "o")}, open)
	if err != nil {
		return nil, err
	}
	t.Cleanup(b.Close)
	stdout, out := io.Pipe()
	stderr, errs := io.Pipe()
	b.stdout, b.stderr = out, errs
	b.Run(stdout, stderr)
	return b, nil
}

func mustStart(t *testing.T, driver string, opts ...string) *box {
	t.Helper()
	b, err := start(t, logger(t), driver, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *box) write(text string) {
	b.t.Helper()
	if _, err := io.WriteString(b.stdout, text); err != nil {
		b.t.Fatal(err)
	}
}

// end ends the container and waits until its output is closed.
func (b *box) end(limit time.Duration) {
	_, _ = b.stdout.Close(), b.stderr.Close()
	b.Wait(limit)
}

// logged returns what `docker logs` would show.
func (b *box) logged() string {
	b.t.Helper()
	r, err := stdio.OpenReader(b.log, -1)
	if err != nil {
		b.t.Fatal(err)
	}
	defer r.Close()
	var text strings.Builder
	for {
		e, err := r.Next()
		if err != nil {
			return text.String()
		}
		text.WriteString(e.Text)
	}
}

// patient is the timeout for events that are expected.
const patient = time.Minute

func next[T any](t *testing.T, from <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-from:
	case <-time.After(patient):
		t.Fatal("nothing came")
	}
	return v
}

// TestUnreachableCollector: an unreachable collector fails the start only of containers that must not lose
// lines.
func TestUnreachableCollector(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := ln.Addr().String()
	if err := ln.Close(); err != nil {
		t.Fatal(err)
	}
	open := logger(t)
	for driver, opts := range map[string][]string{
		Syslog: {"syslog-address", "tcp://" + address}, GELF: {"gelf-address", "tcp://" + address}, Fluentd: {"fluentd-address", address},
	} {
		_, err := start(t, open, driver, opts...)
		if want := "failed to initialize logging driver: dial tcp " + address + ": connect: connection refused"; err == nil || err.Error() != want {
			t.Errorf("%s: %v\nwant %s", driver, err, want)
		}
		b, err := start(t, open, driver, append(opts, "mode", "non-blocking")...)
		if err != nil {
			t.Errorf("%s: %v", driver, err)
			continue
		}
		many := strings.Repeat(strings.Repeat("x", 10_000)+"\n", 300) // more than any queue
		b.write(many)
		b.end(patient)
		if got := b.logged(); got != many {
			t.Errorf("%s: the log has %d bytes of %d", driver, len(got), len(many))
		}
	}
}

// deaf accepts connections and never reads.
func deaf(t *testing.T) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			t.Cleanup(func() { _ = c.Close() })
			_ = c.(*net.TCPConn).SetReadBuffer(4 << 10)
		}
	}()
	return ln.Addr().String()
}

// TestHungCollector: a hung collector blocks the writes of a container in blocking mode, but neither its exit
// nor other containers. Their log files are complete.
func TestHungCollector(t *testing.T) {
	address, open := deaf(t), logger(t)
	many := strings.Repeat(strings.Repeat("x", 10_000)+"\n", 800) // more than the socket buffers hold
	b, err := start(t, open, Syslog, "syslog-address", "tcp://"+address, "mode", "non-blocking", "max-buffer-size", "100k")
	if err != nil {
		t.Fatal(err)
	}
	b.write(many)
	b.end(patient)
	if got := b.logged(); got != many {
		t.Errorf("without blocking: the log has %d bytes of %d", len(got), len(many))
	}

	if b, err = start(t, open, Syslog, "syslog-address", "tcp://"+address); err != nil {
		t.Fatal(err)
	}
	written := make(chan error, 1)
	go func() {
		_, err := io.WriteString(b.stdout, many)
		written <- errors.Join(err, b.stdout.Close())
	}()
	for last := int64(-1); ; { // until the writer is blocked
		select {
		case <-written:
			t.Fatal("the writer was not blocked by the hung collector")
		case <-time.After(200 * time.Millisecond):
		}
		st, err := os.Stat(b.log)
		if err != nil {
			t.Fatal(err)
		}
		if st.Size() == last {
			break
		}
		last = st.Size()
	}
	_ = b.stderr.Close()
	b.Ended(10 * time.Millisecond) // as the shim does
	if err := next(t, written); err != nil {
		t.Error(err)
	}
	b.Wait(patient)
	if got := b.logged(); got != many {
		t.Errorf("the log has %d bytes of %d", len(got), len(many))
	}
}

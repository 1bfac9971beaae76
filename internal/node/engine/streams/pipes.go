// Package streams carries the input and output of processes between clients and shims: through
// the pipes of an exec, and with the keys that detach a terminal. It starts no process and
// never looks into what it carries. engine calls it.
package streams

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/fifo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/engine/backlog"
)

// Pipes are the daemon's ends of the streams of an exec.
type Pipes struct {
	dir            string
	stdin          string         // the FIFO's path, or ""
	stdout, stderr *os.File       // nil if the client does not want them
	read           sync.WaitGroup // the goroutines that read the FIFOs
	written        sync.WaitGroup // the goroutines that write to the client
	exited         chan struct{}  // closed when the process has exited
}

// maxUnread is how many bytes an exec's output may be ahead of its client: as much as a pipe
// holds. The process then waits for the client, as it would in a shell.
const maxUnread = 64 << 10

// drainTime is how long Drain waits for output that the process has written.
const drainTime = 2 * time.Second

// Open creates the pipes of an exec in a new directory dir, and names them in the request for
// its shim. An output without a client is discarded by the shim, so that the process can write
// to it while no daemon runs.
func Open(dir string, req *taskapi.ExecProcessRequest, stdin, stdout, stderr bool) (_ *Pipes, err error) {
	p := &Pipes{dir: dir, exited: make(chan struct{})}
	defer func() {
		if err != nil {
			p.Close()
		}
	}()
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	if stdin {
		p.stdin = filepath.Join(dir, "0")
		req.Stdin = p.stdin
		if err := unix.Mkfifo(p.stdin, 0o600); err != nil {
			return nil, err
		}
	}
	if p.stdout, req.Stdout, err = p.openOutput("1", stdout); err != nil {
		return nil, err
	}
	if !req.Terminal { // a terminal has no separate standard error
		if p.stderr, req.Stderr, err = p.openOutput("2", stderr); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// openOutput creates and opens the FIFO of an output, and also returns the path to which the shim writes. If the output
// is not wanted, there is no file, and the path is /dev/null.
func (p *Pipes) openOutput(name string, wanted bool) (*os.File, string, error) {
	if !wanted {
		return nil, os.DevNull, nil
	}
	path := filepath.Join(p.dir, name)
	if err := unix.Mkfifo(path, 0o600); err != nil {
		return nil, "", err
	}
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	return f, path, err
}

// Copy begins to copy the process's output to its client. It is called once the shim has
// started the process: the FIFOs have no writer before, and would end at once.
func (p *Pipes) Copy(stdout, stderr io.Writer) {
	p.copyOutput(p.stdout, stdout)
	p.copyOutput(p.stderr, stderr)
}

// copyOutput copies an output to its client until it ends. If the client has gone, the rest is
// discarded, so that the process does not wait.
func (p *Pipes) copyOutput(f *os.File, w io.Writer) {
	if f == nil {
		return
	}
	b := backlog.New(backlog.Config{Memory: maxUnread, SourceExited: func() <-chan struct{} { return p.exited }})
	p.read.Go(func() {
		_, _ = io.Copy(b, f)
		b.End(io.EOF)
		_, _ = io.Copy(io.Discard, f)
	})
	p.written.Go(func() {
		_, _ = io.Copy(w, b)
		_ = b.Close()
	})
}

// Write copies a client's input to the process until in or ctx ends.
func (p *Pipes) Write(ctx context.Context, in io.Reader) error { return WriteFIFO(ctx, p.stdin, in) }

// Drain reads what an exited process has written, and closes the pipes. If a child of the process still holds an output
// open, reading stops after drainTime.
func (p *Pipes) Drain() {
	close(p.exited)
	select {
	case <-done(&p.read):
	case <-time.After(drainTime):
	}
	p.Close()
}

// Delivered returns a channel that is closed when the client has all output.
func (p *Pipes) Delivered() <-chan struct{} { return done(&p.written) }

// Close closes the pipes and removes their directory.
func (p *Pipes) Close() {
	for _, f := range []*os.File{p.stdout, p.stderr} {
		if f != nil {
			_ = f.Close()
		}
	}
	_ = os.RemoveAll(p.dir)
}

// done returns a channel that is closed when wg's count is zero.
func done(wg *sync.WaitGroup) <-chan struct{} {
	c := make(chan struct{})
	go func() { wg.Wait(); close(c) }()
	return c
}

// WriteFIFO copies in to a FIFO until in or ctx ends. It waits for the shim to open the other
// end.
func WriteFIFO(ctx context.Context, path string, in io.Reader) error {
	w, err := fifo.OpenFifo(ctx, path, unix.O_WRONLY, 0)
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = w.Close() })
	defer stop()
	_, err = io.Copy(w, in)
	return errors.Join(err, w.Close())
}

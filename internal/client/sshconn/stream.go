package sshconn

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"sync"
	"time"
)

// Dial starts a script, and returns its standard input and output. The connection has no deadlines.
func (l Login) Dial(script string, args ...string) (net.Conn, error) {
	return l.dial(l.commandLine(script, args...))
}

func (l Login) dial(commandLine string) (net.Conn, error) {
	cmd := exec.Command("ssh", append(l.args(), commandLine)...)
	var stderr limitedBuffer
	cmd.Stderr, cmd.SysProcAttr, cmd.WaitDelay = &stderr, detached(), time.Second // the control master may keep the pipe open
	stdin, errIn := cmd.StdinPipe()
	stdout, errOut := cmd.StdoutPipe()
	err := errors.Join(errIn, errOut)
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}
	_, _ = io.WriteString(stdin, l.password) // if ssh has ended, Read says why
	wait := sync.OnceValue(func() error {
		if _ = cmd.Wait(); cmd.ProcessState.ExitCode() == 0 {
			return io.EOF
		}
		return errors.New(cmp.Or(printable(stderr.data), "the ssh connection to "+l.url.Hostname()+" was lost"))
	})
	return &stream{WriteCloser: stdin, stdout: stdout, output: bufio.NewReader(stdout), process: cmd.Process, wait: wait}, nil
}

// stream is the input of a script, and its output from the marker on.
type stream struct {
	io.WriteCloser
	stdout  io.Closer
	output  *bufio.Reader
	begun   bool
	process *os.Process
	wait    func() error // returns io.EOF if the script succeeded
}

func (s *stream) Read(p []byte) (int, error) {
	if !s.begun {
		if err := s.skipToMarker(); err != nil {
			return 0, err
		}
		s.begun = true
	}
	n, err := s.output.Read(p)
	if err != nil {
		err = s.wait()
	}
	return n, err
}

// skipToMarker also stops at an HTTP response, since a key may be restricted to `docker system dial-stdio`.
func (s *stream) skipToMarker() error {
	const response = "HTTP/1."
	if first, _ := s.output.Peek(len(response)); string(first) == response {
		return nil
	}
	for skipped := []byte{}; len(skipped) < maxOutput; {
		line, err := s.output.ReadSlice('\n')
		if skipped = append(skipped, line...); bytes.HasSuffix(skipped, []byte(marker)) {
			return nil
		}
		if err != nil && err != bufio.ErrBufferFull {
			return fmt.Errorf("%w: %s", errNotRun, printable(append(skipped, s.wait().Error()...)))
		}
	}
	return errors.New("the login shell prints more than 1 MB")
}

func (s *stream) CloseWrite() error { return s.WriteCloser.Close() }

// Close does not wait for the host, which may be dead.
func (s *stream) Close() error {
	s.WriteCloser.Close()
	s.stdout.Close()
	_ = s.process.Kill() // it may have ended
	go s.wait()
	return nil
}

func (*stream) LocalAddr() net.Addr              { return &net.UnixAddr{} }
func (*stream) RemoteAddr() net.Addr             { return &net.UnixAddr{} }
func (*stream) SetDeadline(time.Time) error      { return nil }
func (*stream) SetReadDeadline(time.Time) error  { return nil }
func (*stream) SetWriteDeadline(time.Time) error { return nil }

package stdio

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// MaxLine is the length at which lines are split into parts, as in Docker.
const MaxLine = 16 << 10

const (
	feedHeaderLen = 9                // packet header: the stream, and the time in nanoseconds
	openTimeout   = 20 * time.Second // for the logger's answer to a new feed
	dropTimeout   = time.Second      // for a write in non-blocking mode
)

// Feed carries one container's lines from its shim to the logger, the process that forwards them. It is a
// SOCK_SEQPACKET socket, so a line, or a part of a long one, arrives completely or not at all.
type Feed struct {
	c        *net.UnixConn
	blocking bool   // block while the logger is full, instead of dropping lines
	buf      []byte // the last packet read
}

// DialFeed opens a feed to the logger that reads control. target is the destination, in the logger's format.
// starting is set when the container starts, and not on a reconnect. In blocking mode, the collector must then be
// reachable, or DialFeed returns the logger's error.
func DialFeed(control *net.UnixConn, target string, starting bool) (*Feed, error) {
	ours, theirs, err := Pair()
	if err != nil {
		return nil, err
	}
	f := &Feed{c: ours}
	_, _, err = control.WriteMsgUnix([]byte{0}, unix.UnixRights(int(theirs.Fd())), nil)
	_ = theirs.Close()
	if err == nil {
		err = f.begin(target, starting)
	}
	if err != nil {
		return nil, errors.Join(err, ours.Close())
	}
	return f, nil
}

// Pair returns a pair of connected SOCK_SEQPACKET sockets. The second is for another process.
func Pair() (*net.UnixConn, *os.File, error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	theirs := os.NewFile(uintptr(fds[1]), "feed")
	ours, err := unixConn(fds[0])
	if err != nil {
		return nil, nil, errors.Join(err, theirs.Close())
	}
	return ours, theirs, nil
}

// unixConn wraps a socket and takes ownership of fd.
func unixConn(fd int) (*net.UnixConn, error) {
	f := os.NewFile(uintptr(fd), "socket")
	defer f.Close()
	c, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	u, ok := c.(*net.UnixConn)
	if !ok {
		return nil, errors.Join(errors.New("not a Unix socket"), c.Close())
	}
	return u, nil
}

// begin sends the target after one byte: 'n' if the container is starting, and 'a' on a reconnect. The logger answers
// 'w' if writes must wait for it, 'd' if lines may be dropped, or 'e' with the text of an error.
func (f *Feed) begin(target string, starting bool) error {
	kind := byte('a')
	if starting {
		kind = 'n'
	}
	_ = f.c.SetDeadline(time.Now().Add(openTimeout))
	if _, err := f.c.Write(append([]byte{kind}, target...)); err != nil {
		return err
	}
	answer := make([]byte, 4<<10)
	n, err := f.c.Read(answer)
	if err != nil {
		return err
	}
	switch answer[0] {
	case 'w':
		f.blocking = true
	case 'd':
	default:
		return errors.New(string(answer[1:n]))
	}
	return f.c.SetDeadline(time.Time{})
}

// write sends a packet.
func (f *Feed) write(packet []byte) error {
	if !f.blocking {
		_ = f.c.SetWriteDeadline(time.Now().Add(dropTimeout))
	}
	_, err := f.c.Write(packet)
	return err
}

// Close closes the feed, which unblocks pending reads and writes.
func (f *Feed) Close() error { return f.c.Close() }

// Accept receives the next feed from control, in the logger. It returns nil when control is closed.
func Accept(control *net.UnixConn) (*Feed, error) {
	oob := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := control.ReadMsgUnix(make([]byte, 1), oob)
	if errors.Is(err, io.EOF) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	messages, err := unix.ParseSocketControlMessage(oob[:n])
	if err != nil || len(messages) != 1 {
		return nil, errors.Join(errors.New("a feed without a socket"), err)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		return nil, errors.Join(errors.New("a feed without a socket"), err)
	}
	c, err := unixConn(fds[0])
	if err != nil {
		return nil, err
	}
	return &Feed{c: c, buf: make([]byte, feedHeaderLen+MaxLine)}, nil
}

// longestTarget is larger than any packet.
const longestTarget = 256 << 10

// Target reads the destination of the lines, and whether the container is starting.
func (f *Feed) Target() (target string, starting bool, err error) {
	buf := make([]byte, longestTarget)
	n, err := f.c.Read(buf)
	if err != nil {
		return "", false, err
	}
	return string(buf[1:n]), buf[0] == 'n', nil
}

// Ready answers DialFeed with an error or, if cause is nil, with whether writes must block while the logger is
// not reading.
func (f *Feed) Ready(wait bool, cause error) error {
	answer := "d"
	switch {
	case cause != nil:
		answer = "e" + cause.Error()
	case wait:
		answer = "w"
	}
	_, err := f.c.Write([]byte(answer[:min(len(answer), 4<<10)]))
	return err
}

// Next returns the next packet: lines that were written at once, or a part of a long line.
func (f *Feed) Next() (at time.Time, s Stream, text string, err error) {
	n, err := f.c.Read(f.buf)
	if err == nil && n < feedHeaderLen {
		err = errors.New("log packet is shorter than its header")
	}
	if err != nil {
		return time.Time{}, 0, "", err
	}
	return time.Unix(0, int64(binary.BigEndian.Uint64(f.buf[1:]))), Stream(f.buf[0]), string(f.buf[feedHeaderLen:n]), nil
}

// PeerClosed reports whether the container's end of the feed is closed, even if there are unread packets.
func (f *Feed) PeerClosed() bool {
	hungUp := false
	raw, err := f.c.SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Control(func(fd uintptr) {
		fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		n, err := unix.Poll(fds, 0)
		hungUp = err == nil && n > 0
	})
	return hungUp || err != nil
}

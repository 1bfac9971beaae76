// Package fdstore keeps sockets open while no daemon runs, so that their clients wait instead of being refused.
// The daemon's Store passes them to the holder, a process that outlives the daemon, and the next daemon gets them
// back. systemd's store of this name is not used, because not every host has it.
//
// The holder accepts one daemon at a time on a SOCK_SEQPACKET socket. A message is a name with descriptors. The
// holder first sends all that it has, and then the name ".". After that the daemon sends its changes: a name
// without descriptors is a removal. Holders outlive upgrades, so this must not change.
package fdstore

import (
	"errors"
	"net"

	"golang.org/x/sys/unix"
)

const (
	endOfList = "."
	maxName   = 256
	maxFDs    = 8 // of one name
)

// Hold is the holder. It returns when a daemon has disconnected and no descriptors are left.
func Hold(l *net.UnixListener) error {
	held := map[string][]int{}
	for {
		conn, err := l.AcceptUnix()
		if err != nil {
			return err
		}
		serve(conn, held)
		if _ = conn.Close(); len(held) == 0 {
			return nil
		}
	}
}

// serve sends held to a daemon and applies its changes until it disconnects.
func serve(conn *net.UnixConn, held map[string][]int) {
	for name, fds := range held {
		if send(conn, name, fds) != nil {
			return
		}
	}
	if send(conn, endOfList, nil) != nil {
		return
	}
	for {
		name, fds, err := receive(conn)
		if err != nil {
			return
		}
		closeAll(held[name])
		if held[name] = fds; len(fds) == 0 {
			delete(held, name)
		}
	}
}

func send(conn *net.UnixConn, name string, fds []int) error {
	var rights []byte
	if len(fds) > 0 {
		rights = unix.UnixRights(fds...)
	}
	_, _, err := conn.WriteMsgUnix([]byte(name), rights, nil)
	return err
}

func receive(conn *net.UnixConn) (name string, fds []int, err error) {
	buf, control := make([]byte, maxName), make([]byte, unix.CmsgSpace(4*maxFDs))
	n, controlLen, _, _, err := conn.ReadMsgUnix(buf, control)
	if err != nil {
		return "", nil, err
	}
	if n == 0 {
		return "", nil, errors.New("the connection is closed")
	}
	messages, err := unix.ParseSocketControlMessage(control[:controlLen])
	if err == nil && len(messages) > 0 {
		fds, err = unix.ParseUnixRights(&messages[0])
	}
	return string(buf[:n]), fds, err
}

func closeAll(fds []int) {
	for _, fd := range fds {
		_ = unix.Close(fd)
	}
}

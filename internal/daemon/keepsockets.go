package daemon

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"

	"github.com/coreos/go-systemd/v22/activation"
	"golang.org/x/sys/unix"
)

// A container that has a socket mounted keeps the file that it was started with. The sockets with limited rights
// therefore stay open while the daemon is started again: systemd stores them (sd_notify(3), FDSTORE).

// systemdSockets are the sockets that systemd has handed over to this process.
type systemdSockets struct {
	own    []net.Listener          // of the socket unit
	stored map[string]net.Listener // by storedName
}

// storedPrefix begins the names of stored sockets. Sockets of the socket unit are named after that unit.
const storedPrefix = "skep-access-"

// takeSockets returns the sockets from systemd. Reading them unsets the environment variables that say which
// they are, so it is done once.
var takeSockets = sync.OnceValue(func() *systemdSockets { return classifySockets(activation.Files(true)) })

// classifySockets separates the sockets that systemd has stored for the daemon from those of the socket unit.
func classifySockets(files []*os.File) *systemdSockets {
	h := &systemdSockets{stored: map[string]net.Listener{}}
	for _, f := range files {
		l, err := net.FileListener(f)
		if err == nil {
			f.Close()
		}
		switch {
		case !strings.HasPrefix(f.Name(), storedPrefix):
			h.own = append(h.own, l) // nil if it is no socket, as activation.Listeners returns it
		case err == nil:
			h.stored[f.Name()] = l
		}
	}
	return h
}

// storedName returns the name of a socket for systemd: a hash of its path and the inode of its file, since another
// process may have replaced the file.
func storedName(path string) (string, error) {
	info, err := os.Lstat(path)
	if err != nil {
		return "", err
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return "", errors.ErrUnsupported
	}
	return fmt.Sprintf("%s%x-%d", storedPrefix, sha256.Sum256([]byte(path)), st.Ino), nil
}

// storedSocket is a socket that systemd keeps open. Close leaves the file for the next daemon.
type storedSocket struct {
	net.Listener
	path, name string
}

// Remove removes the file and has systemd forget the socket.
func (s *storedSocket) Remove() error {
	return errors.Join(os.Remove(s.path), notify("FDSTOREREMOVE=1\nFDNAME="+s.name, nil))
}

// listenStored opens a socket that exists as long as the unit is not stopped. Without systemd it ends with the
// daemon.
func listenStored(path, group string, log *slog.Logger) (net.Listener, error) {
	if name, err := storedName(path); err == nil {
		if l := takeSockets().stored[name]; l != nil {
			return &storedSocket{l, path, name}, nil
		}
	}
	l, err := listenUnix(path, group, log)
	if err != nil || os.Getenv("NOTIFY_SOCKET") == "" {
		return l, err
	}
	name, err := storedName(path)
	if err == nil {
		err = notify("FDSTORE=1\nFDPOLL=0\nFDNAME="+name, l.(socketFile).Listener.(*net.UnixListener))
	}
	if err != nil {
		log.Warn("cannot store a socket in systemd: containers that mount it lose access when the daemon restarts", "socket", path, "err", err)
		return l, nil
	}
	return &storedSocket{l.(socketFile).Listener, path, name}, nil
}

// notify sends a message to systemd, with a socket if there is one.
func notify(message string, socket *net.UnixListener) error {
	addr := os.Getenv("NOTIFY_SOCKET")
	if addr == "" {
		return nil
	}
	conn, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(conn)
	to := &unix.SockaddrUnix{Name: addr}
	if socket == nil {
		return unix.Sendmsg(conn, []byte(message), nil, to, 0)
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	var errSend error
	err = raw.Control(func(fd uintptr) { errSend = unix.Sendmsg(conn, []byte(message), unix.UnixRights(int(fd)), to, 0) })
	return errors.Join(err, errSend)
}

// Package socketfile connects to a Unix socket in a directory that a container can change.
package socketfile

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// Dial connects to the socket at path. It does not follow a symbolic link in the last element, which could lead to a
// socket of the host. The path may be longer than the address of a socket.
func Dial(ctx context.Context, path string) (net.Conn, error) {
	f, err := os.OpenFile(path, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || info.Mode().Type() != os.ModeSocket {
		return nil, errors.Join(err, fmt.Errorf("%s is not a socket", path))
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", fmt.Sprintf("/proc/self/fd/%d", f.Fd()))
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = &os.PathError{Op: "dial", Path: path, Err: op.Err}
	}
	return conn, err
}

package gossip

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/limit/poll"
)

// A host must answer within half a second. Time in which this host was too busy to check does not
// count, up to a limit.
const (
	checkInterval = 50 * time.Millisecond
	timelyChecks  = 10
	maxChecks     = 3 * timelyChecks
	connectEvery  = 3 // checks; the kernel repeats a lost first packet only after a second
)

// HostAnswers reports whether there is a running host at addr. It connects to the gossip port; a
// host without power neither accepts nor refuses the connection. It takes half a second, or longer
// if this host is busy. If the check fails for another reason, for example because ctx has ended,
// HostAnswers returns true.
//
// It uses sockets directly, because net.Dialer reports an expired timeout even if the answer has arrived, as happens
// after this process was suspended.
func HostAnswers(ctx context.Context, addr netip.Addr, port uint16) bool {
	var sockets []int
	defer func() {
		for _, fd := range sockets {
			_ = unix.Close(fd)
		}
	}()
	for checks, inTime := 0, 0; inTime < timelyChecks && checks < maxChecks; checks++ {
		if checks%connectEvery == 0 {
			fd, err := startConnect(addr.Unmap(), port)
			if err != nil {
				return true
			}
			sockets = append(sockets, fd)
		}
		began := time.Now()
		if poll.Sleep(ctx, checkInterval) != nil {
			return true
		}
		if slices.ContainsFunc(sockets, answered) {
			return true
		}
		if time.Since(began) < 2*checkInterval {
			inTime++
		}
	}
	return false
}

// startConnect starts to connect and returns the socket. An error does not mean that the host is lost: it
// refused at once, or this host could not send.
func startConnect(addr netip.Addr, port uint16) (int, error) {
	var to unix.Sockaddr
	family := unix.AF_INET6
	if addr.Is4() {
		family, to = unix.AF_INET, &unix.SockaddrInet4{Port: int(port), Addr: addr.As4()}
	} else {
		six := &unix.SockaddrInet6{Port: int(port), Addr: addr.As16()}
		if link, err := net.InterfaceByName(addr.Zone()); err == nil {
			six.ZoneId = uint32(link.Index)
		}
		to = six
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	if err := unix.Connect(fd, to); err != nil && !errors.Is(err, unix.EINPROGRESS) && !silent(err) {
		return 0, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// answered reports whether a connection was accepted or refused.
func answered(fd int) bool {
	code, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR)
	if err == nil && code != 0 {
		return !silent(unix.Errno(code))
	}
	_, err = unix.Getpeername(fd)
	return err == nil
}

// silent reports whether an error means that there is no answer from an address.
func silent(err error) bool {
	return slices.ContainsFunc([]error{unix.ETIMEDOUT, unix.EHOSTUNREACH, unix.EHOSTDOWN, unix.ENETUNREACH}, func(gone error) bool {
		return errors.Is(err, gone)
	})
}

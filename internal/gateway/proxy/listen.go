package proxy

import (
	"context"
	"net"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// listen opens a TCP port that the next gateway can open too, before this one stops.
func listen(ctx context.Context, address string) (*net.TCPListener, error) {
	config := net.ListenConfig{
		KeepAlive: -1, // accepted sockets inherit the options below, which saves four system calls for each
		Control: func(_, _ string, raw syscall.RawConn) error {
			return control(raw, func(fd int) error {
				for _, o := range [][3]int{
					{unix.SOL_SOCKET, unix.SO_REUSEPORT, 1}, {unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1},
					{unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, 30}, {unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 10},
					{unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 120_000}, // ms in which a client must accept some of a response
				} {
					if err := unix.SetsockoptInt(fd, o[0], o[1], o[2]); err != nil {
						return err
					}
				}
				return nil
			})
		},
	}
	config.SetMultipathTCP(false) // MPTCP sockets do not take the BPF filters of stopHandshakes
	l, err := config.Listen(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return l.(*net.TCPListener), nil
}

func portOf(l net.Listener) string { return strconv.Itoa(l.Addr().(*net.TCPAddr).Port) }

// stopHandshakes keeps new connections out of the accept queue of l, because closing l resets those that are in it.
// They go to the second socket of the port, which is the next gateway. A SYN that still comes to l is dropped, and
// the client repeats it when l is closed.
func stopHandshakes(l *net.TCPListener) error {
	const flagsOffset, syn, wholePacket = 13, 0x02, 1<<32 - 1
	secondSocket := []unix.SockFilter{{Code: unix.BPF_RET | unix.BPF_K, K: 1}} // the index in the SO_REUSEPORT group
	dropSYN := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: flagsOffset},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: syn, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
		{Code: unix.BPF_RET | unix.BPF_K, K: wholePacket},
	}
	raw, err := l.SyscallConn()
	if err != nil {
		return err
	}
	return control(raw, func(fd int) error {
		attach := func(option int, program []unix.SockFilter) error {
			return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, option, &unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})
		}
		if err := attach(unix.SO_ATTACH_REUSEPORT_CBPF, secondSocket); err != nil {
			return err
		}
		// Recent kernels allow this filter only with CAP_NET_ADMIN. EPERM is ignored, since the filter matters only if
		// there is no next gateway.
		if err := attach(unix.SO_ATTACH_FILTER, dropSYN); err != unix.EPERM {
			return err
		}
		return nil
	})
}

package probe

import (
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// Socket sends and receives test packets on one network device.
type Socket struct {
	file      *os.File
	encrypted bool
}

// filter accepts the packets of frame, and almost no others.
var filter = []bpf.Instruction{
	bpf.LoadAbsolute{Off: 12, Size: 2},
	bpf.JumpIf{Cond: bpf.JumpEqual, Val: EtherType, SkipTrue: 5},
	bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.ETH_P_IP, SkipTrue: 5},
	bpf.LoadAbsolute{Off: ethernet + 16, Size: 4}, // to 0.0.0.0
	bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: 0, SkipTrue: 3},
	bpf.LoadAbsolute{Off: ethernet + ip, Size: 4}, // from port 0 to port 0
	bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: 0, SkipTrue: 1},
	bpf.RetConstant{Val: 1 << 17},
	bpf.RetConstant{Val: 0},
}

// Open returns a Socket on the device with this index in the calling thread's namespace.
func Open(index int, encrypted bool) (*Socket, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	s := &Socket{os.NewFile(uintptr(fd), "packets"), encrypted}
	raw, err := bpf.Assemble(filter)
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	prog := make([]unix.SockFilter, len(raw))
	for i, r := range raw {
		prog[i] = unix.SockFilter{Code: r.Op, Jt: r.Jt, Jf: r.Jf, K: r.K}
	}
	const every = unix.ETH_P_ALL<<8 | unix.ETH_P_ALL>>8 // in network byte order
	err = unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(prog)), Filter: &prog[0]})
	if err == nil {
		err = unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1)
	}
	if err == nil {
		err = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: every & 0xffff, Ifindex: index})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("packet socket: %w", err), s.Close())
	}
	return s, nil
}

// Close closes the socket, which also ends Receive.
func (s *Socket) Close() error { return s.file.Close() }

// Send sends a packet between two hardware addresses.
func (s *Socket) Send(p Packet, to, from net.HardwareAddr) error {
	_, err := s.file.Write(p.frame(to, from, s.encrypted))
	return err
}

// Receive calls handle for each test packet that arrives until a time.
func (s *Socket) Receive(until time.Time, handle func(Packet)) error {
	if err := s.file.SetReadDeadline(until); err != nil {
		return err
	}
	b := make([]byte, 1<<17)
	for {
		n, err := s.file.Read(b)
		if errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, os.ErrClosed) {
			return nil
		}
		if err != nil {
			return err
		}
		if p, ok := read(b[:n]); ok {
			handle(p)
		}
	}
}

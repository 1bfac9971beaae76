package dns

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// SocketStore keeps sockets open between two daemons, so that queries wait in them. See fdstore.Store.
type SocketStore interface {
	Take(name string) []*os.File
	Put(name string, sockets ...syscall.Conn)
	Remove(name string)
	Run(ctx context.Context) error
}

// sockets are those of the resolver in one network namespace.
type sockets struct {
	name string // in the SocketStore; it identifies the namespace, which exists as long as the sockets do
	udp  *net.UDPConn
	tcp  *net.TCPListener
}

// openSockets returns the sockets that an earlier daemon had in ns, or else new ones.
func (r *Resolver) openSockets(ns netns.NsHandle) (*sockets, error) {
	s := &sockets{name: ns.UniqueId()}
	if r.Store != nil && s.adopt(r.Store.Take(s.name)) {
		return s, nil
	}
	return s, namespace.Do(ns, s.listen)
}

// adopt uses the sockets in files, and reports whether it could. It closes files.
func (s *sockets) adopt(files []*os.File) bool {
	for _, f := range files {
		defer f.Close()
	}
	if len(files) != 2 {
		return false
	}
	udp, _ := net.FilePacketConn(files[0]) // nil after an error
	tcp, _ := net.FileListener(files[1])
	s.udp, _ = udp.(*net.UDPConn)
	s.tcp, _ = tcp.(*net.TCPListener)
	if s.udp == nil || s.tcp == nil {
		s.close()
		return false
	}
	return true
}

// listen opens the sockets in this thread's namespace.
func (s *sockets) listen() (err error) {
	first, fallback := netip.AddrPortFrom(Addr, namesPort), netip.AddrPortFrom(Addr, 0)
	s.udp, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(first))
	if errors.Is(err, unix.EADDRINUSE) {
		s.udp, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(fallback))
	}
	if err != nil {
		return err
	}
	s.tcp, err = net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(first))
	if errors.Is(err, unix.EADDRINUSE) {
		s.tcp, err = net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(fallback))
	}
	if err != nil {
		s.close()
	}
	return err
}

func (s *sockets) close() {
	if s.udp != nil {
		_ = s.udp.Close()
	}
	if s.tcp != nil {
		_ = s.tcp.Close()
	}
}

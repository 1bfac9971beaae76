// Package udptunnel encrypts the frames of encrypted overlay networks and carries them over UDP between
// hosts without IPsec. It needs nothing from the kernel except TUN. docs/design/encryption.md
// specifies the protocol.
package udptunnel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// Overhead returns the bytes that encapsulation adds to a packet to a: the headers of IP, UDP (8), this
// protocol, the inner Ethernet frame (14) and virtio (10).
func Overhead(a netip.Addr) int {
	if a.Is6() {
		return 40 + 8 + headerLen + tagLen + inner
	}
	return 20 + 8 + headerLen + tagLen + inner
}

const (
	offloads = 10 // struct virtio_net_hdr
	inner    = offloads + 14
)

// Network describes an encrypted network.
type Network struct {
	VNI  uint32
	Keys []cluster.DataKey // as in cluster.WantedNetwork
	MTU  int               // of the path to every host
	// Nodes are the addresses of other hosts' Ports, by the IPv4 address of the receiver in the network.
	Nodes map[netip.Addr]netip.AddrPort
	// Devices are the same for test packets (package probe), by the MAC address of the other node's device.
	Devices map[[6]byte]netip.AddrPort
	// IPv4For returns the IPv4 address that belongs to an IPv6 address of the network.
	IPv4For func(netip.Addr) netip.Addr
}

// Port is the UDP port of a host. Its methods may be called from several goroutines.
type Port struct {
	ns  netns.NsHandle
	dir string

	mu   sync.Mutex
	at   netip.AddrPort
	sock *net.UDPConn // nil if it is not open
	nets map[uint32]*device
}

// device is the TAP device of a network.
type device struct {
	port   *Port
	file   *os.File
	want   atomic.Pointer[Network]
	sealer atomic.Pointer[sealer]

	mu     sync.Mutex // guards the following
	closed bool
	*opener
}

// New returns a Port in the namespace ns, which must stay open as long as it is used. dir is deleted by a
// reboot.
func New(ns netns.NsHandle, dir string) *Port {
	return &Port{ns: ns, dir: dir, nets: map[uint32]*device{}}
}

// Device creates the device of a network, or takes it over from an earlier process. It stays when the
// process ends.
func (p *Port) Device(name string, vni uint32) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.nets[vni] != nil {
		return nil
	}
	if err := os.MkdirAll(p.dir, 0o700); err != nil {
		return err
	}
	var file *os.File
	err := namespace.Do(p.ns, func() (err error) { file, err = openTAP(name); return err })
	if err != nil {
		return fmt.Errorf("device %s: %w", name, err)
	}
	m, err := openMarks(p.marks(vni))
	if err != nil {
		return errors.Join(err, file.Close())
	}
	p.nets[vni] = &device{port: p, file: file, opener: newOpener(vni, m)}
	return nil
}

// marks returns the path of a network's marks.
func (p *Port) marks(vni uint32) string {
	return filepath.Join(p.dir, fmt.Sprintf("%s%06x", heard, vni))
}

const heard = "heard-"

// Sweep deletes the marks of networks that are not wanted.
func (p *Port) Sweep(wanted map[uint32]bool) error {
	all, err := os.ReadDir(p.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, f := range all {
		hex, ours := strings.CutPrefix(f.Name(), heard)
		if vni, bad := strconv.ParseUint(hex, 16, 32); ours && bad == nil && !wanted[uint32(vni)] {
			err = errors.Join(err, os.Remove(filepath.Join(p.dir, f.Name())))
		}
	}
	return err
}

func openTAP(name string) (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun, which needs the kernel module tun: %w", err)
	}
	req, err := unix.NewIfreq(name)
	if err == nil {
		req.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, req)
	}
	if err == nil {
		err = unix.IoctlSetInt(fd, unix.TUNSETPERSIST, 1)
	}
	if err == nil { // the other host's device splits large frames
		err = unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4|unix.TUN_F_TSO6)
	}
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "/dev/net/tun"), nil
}

// Set updates a network whose device exists. at is the address of this host's Port.
func (p *Port) Set(n Network, at netip.AddrPort) error {
	if err := p.listen(at); err != nil {
		return fmt.Errorf("UDP %s: %w", at, err)
	}
	p.mu.Lock()
	d := p.nets[n.VNI]
	p.mu.Unlock()
	if d == nil {
		return os.ErrNotExist
	}
	// Some nodes may not have the newest key yet.
	by := n.Keys[max(0, len(n.Keys)-2)]
	if s := d.sealer.Load(); s == nil || s.generation() != by.ID {
		s, err := newSealer(n.VNI, by)
		if err != nil {
			return err
		}
		d.sealer.Store(s)
	}
	d.mu.Lock()
	if !d.closed {
		d.set(n.Keys)
	}
	d.mu.Unlock()
	if d.want.Swap(&n) == nil {
		go d.send()
	}
	return nil
}

// listen opens the socket, again if the host's address has changed.
func (p *Port) listen(at netip.AddrPort) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sock != nil && p.at == at {
		return nil
	}
	p.closeSocket()
	return namespace.Do(p.ns, func() error {
		s, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
		if err != nil {
			return err
		}
		raw, err := s.SyscallConn()
		if err == nil {
			err = raw.Control(func(fd uintptr) {
				_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 8<<20)
				_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 8<<20)
				_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_UDP, unix.UDP_GRO, 1) // several packets for each call
			})
		}
		if err != nil {
			return errors.Join(err, s.Close())
		}
		p.sock, p.at = s, at
		go p.receive(s)
		return nil
	})
}

func (p *Port) closeSocket() {
	if p.sock != nil {
		_ = p.sock.Close()
		p.sock = nil
	}
}

// Drop closes a network's device. The caller deletes the interface.
func (p *Port) Drop(vni uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d := p.nets[vni]; d != nil {
		d.close()
		delete(p.nets, vni)
	}
	if len(p.nets) == 0 {
		p.closeSocket()
	}
}

// Close stops all traffic. Devices stay.
func (p *Port) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for vni, d := range p.nets {
		d.close()
		delete(p.nets, vni)
	}
	p.closeSocket()
}

// receive passes packets to the devices of their networks, until the socket is closed.
func (p *Port) receive(s *net.UDPConn) {
	buf, oob := make([]byte, 1<<16), make([]byte, 64)
	for {
		n, oobn, _, _, err := s.ReadMsgUDPAddrPort(buf, oob)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue // an earlier packet was refused
		}
		for rest, size := buf[:n], segment(oob[:oobn], n); len(rest) > 0; {
			one := rest[:min(size, len(rest))]
			rest = rest[len(one):]
			if len(one) < headerLen {
				continue
			}
			p.mu.Lock()
			d := p.nets[binary.BigEndian.Uint32(one)&0xffffff]
			p.mu.Unlock()
			if d != nil {
				d.take(one)
			}
		}
	}
}

// segment returns the size of the packets that the kernel has joined (UDP_GRO).
func segment(oob []byte, all int) int {
	msgs, err := unix.ParseSocketControlMessage(oob)
	if err == nil {
		for _, m := range msgs {
			if m.Header.Level == unix.IPPROTO_UDP && m.Header.Type == unix.UDP_GRO && len(m.Data) >= 2 {
				return max(1, int(binary.NativeEndian.Uint16(m.Data)))
			}
		}
	}
	return max(1, all)
}

func (d *device) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
	_ = errors.Join(d.file.Close(), d.marks.close())
}

func (d *device) take(packet []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return
	}
	if frame, err := d.open(packet); err == nil && len(frame) > inner {
		_, _ = d.file.Write(frame) // errors lose the frame
	}
}

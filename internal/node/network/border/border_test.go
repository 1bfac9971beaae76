//go:build root

package border

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/namespace/namespacetest"
	"github.com/skep-dev/skep/internal/nodeapi"
)

func in(t *testing.T, ns netns.NsHandle, f func() error) {
	t.Helper()
	if err := namespace.Do(ns, f); err != nil {
		t.Fatal(err)
	}
}

// newTask returns a namespace whose only link leads to another one, which answers at ports 80 and 81 of every IPv6 address.
func newTask(t *testing.T) netns.NsHandle {
	task, world := namespacetest.New(t), namespacetest.New(t)
	sh := func(ns netns.NsHandle, script string) {
		in(t, ns, func() error {
			if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	const up = "echo 0 >/proc/sys/net/ipv6/conf/eth0/disable_ipv6; ip link set eth0 up; "
	sh(task, fmt.Sprintf("ip link add eth0 type veth peer name eth0 netns /proc/%d/fd/%d", os.Getpid(), int(world)))
	sh(world, up+"ip addr add fd00::1/64 dev eth0 nodad; ip -6 route add local default dev lo table main")
	sh(task, up+"ip addr add fd00::2/64 dev eth0 nodad; ip -6 route add default via fd00::1")
	for _, port := range []string{":80", ":81"} {
		in(t, world, func() error {
			l, err := net.Listen("tcp6", port)
			if err == nil {
				t.Cleanup(func() { l.Close() })
			}
			return err
		})
	}
	return task
}

func TestIPv6ReachesOnlyTheInternetAndTheExceptions(t *testing.T) {
	task := newTask(t)
	gateway, node := netip.MustParseAddr("2001:db8::a"), netip.MustParseAddr("2001:db8::b")
	r := Rules{
		Allowed: []netip.Prefix{netip.MustParsePrefix("fd01::/64")}, Refused: []netip.Prefix{netip.MustParsePrefix("2001:db8:1::/64")},
		Border: nodeapi.Border{
			Nodes: []netip.Addr{gateway, node}, Gateways: []netip.Addr{gateway}, GatewayPorts: []swarm.PortConfig{{Protocol: "tcp", PublishedPort: 80}},
		},
	}
	in(t, task, func() error { return r.Write(task) })
	for to, open := range map[string]bool{
		"[2001:db8:2::1]:81": true, "[fd01::5]:81": true, "[2001:db8::a]:80": true,
		"[2001:db8::a]:81": false, "[2001:db8::b]:80": false, "[2001:db8:1::1]:80": false, "[fd00::1]:80": false, "[64:ff9b::a00:1]:80": false,
	} {
		err := namespace.Do(task, func() error {
			c, err := net.DialTimeout("tcp6", to, time.Minute)
			if err == nil {
				c.Close()
			}
			return err
		})
		if open && err != nil || !open && !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("%s: %v, want open: %t", to, err, open)
		}
	}
}

func TestATaskCannotReplyToARequestThatItHasForged(t *testing.T) {
	task := newTask(t)
	in(t, task, func() error { return new(Rules).Write(task) })
	send := func(from, to string) error {
		d := net.Dialer{LocalAddr: net.UDPAddrFromAddrPort(netip.MustParseAddrPort(from)), Control: func(_, _ string, c syscall.RawConn) error {
			return c.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1) })
		}}
		return namespace.Do(task, func() error {
			c, err := d.Dial("udp6", to)
			if err == nil {
				defer c.Close()
				_, err = c.Write([]byte("x"))
			}
			return err
		})
	}
	const own, private = "[fd00::2]:4000", "[fd02::1]:53"
	if request, reply := send(private, own), send(own, private); !errors.Is(request, unix.EPERM) || !errors.Is(reply, unix.EPERM) {
		t.Errorf("the request: %v; the reply: %v; want both refused", request, reply)
	}
}

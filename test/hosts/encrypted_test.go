package hosts

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// TestEncryptedNetwork runs an encrypted network between two hosts without IPsec, whose firewalls accept only the
// documented ports from each other. Its traffic is unreadable on the link, and returns after a daemon's restart.
func TestEncryptedNetwork(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	for m, other := range map[string]string{"m1": "w1", "w1": "m1"} {
		f.inside(m, fmt.Sprintf(`iptables -A INPUT -p udp -s %s -m multiport --dports 4789,4790,7946 -j ACCEPT &&
			iptables -A INPUT -p udp --dport 4000:8000 -j DROP && ip6tables -P INPUT DROP`, f.ip(other)))
	}
	f.swarm([]string{"m1"}, []string{"w1"})
	f.startPair("plain")
	stop := f.capture("w1")
	f.waitPair("plain")
	if got := stop(); got.readable == 0 {
		t.Fatalf("the capture misses the text of an unencrypted network: %+v", got)
	}

	stop = f.capture("w1")
	f.startPair("secret", "--opt", "encrypted")
	f.waitPair("secret")
	f.needWireGuard("secret")
	for m, signal := range map[string]string{"m1": "TERM", "w1": "KILL"} {
		f.restartDaemon(m, signal)
		f.waitPair("secret")
	}
	if got := stop(); got.readable > 0 || got.wireGuard == 0 {
		t.Errorf("on the link: %+v", got)
	}

	f.do("w1", "swarm leave")
	if left := f.inside("w1", "ip -o link show; ip6tables -S"); strings.Contains(left, "sk-wg") || strings.Contains(left, "skw-") {
		t.Errorf("after leaving the swarm:\n%s", left)
	}
}

// TestEncryptedNetworkDuringUpgrade upgrades two hosts without IPsec from 1.0.0, in both orders. While their versions
// differ, containers do not reach each other and info says why. Afterwards the same containers do.
func TestEncryptedNetworkDuringUpgrade(t *testing.T) {
	t.Parallel()
	for _, order := range [][2]string{{"m1", "w1"}, {"w1", "m1"}} {
		t.Run(order[0]+" first", func(t *testing.T) {
			f, replace := fleetOf(t, release(t, release100), []string{"m1", "w1"})
			f.swarm([]string{"m1"}, []string{"w1"})
			f.startPair("secret", "--opt", "encrypted")
			f.waitPair("secret")
			f.needWireGuard("secret")
			processes := func() string {
				const inspect = "inspect --format {{.State.Pid}},{{.State.StartedAt}} secret"
				return f.do("m1", inspect) + " " + f.do("w1", inspect)
			}
			before, stop := processes(), f.capture("w1")
			warns := func(machine, about string, want bool) {
				t.Helper()
				f.eventually("the warnings of "+machine, func() string {
					r := f.try(machine, "info")
					if r.exit != 0 || strings.Contains(r.out+r.err, "encrypted networks do not reach "+f.ip(about)+": IPsec is unavailable") != want {
						return r.out + r.err
					}
					return ""
				})
			}

			f.waitNewDaemon(order[0], func() { replace(order[0]) })
			warns(order[0], order[1], true)
			for _, m := range order {
				if got := f.fetchFromPair("secret", m); got != 0 {
					t.Errorf("%s received %d lines from a host of another version", m, got)
				}
			}

			f.waitNewDaemon(order[1], func() { replace(order[1]) })
			f.waitPair("secret")
			for i, m := range order {
				warns(m, order[1-i], false)
				if mtu := f.do(m, "exec secret cat /sys/class/net/eth0/mtu"); mtu != "1370" {
					t.Errorf("the container on %s has the MTU %s, want 1370", m, mtu)
				}
				if links := f.inside(m, "ip -o link show"); strings.Contains(links, "-t:") {
					t.Errorf("%s still has the TAP device of 1.0.0:\n%s", m, links)
				}
			}
			if now := processes(); now != before {
				t.Errorf("the containers were %s and are %s", before, now)
			}
			if got := stop(); got.readable > 0 || got.wireGuard == 0 {
				t.Errorf("on the link: %+v", got)
			}
		})
	}
}

// The containers of startPair serve a file with pairLines times pairText, which fills many packets.
const (
	pairText  = "only-for-the-other-container"
	pairLines = 10000
)

// pairAddrs are the last bytes of the addresses of startPair's containers. With fixed addresses, a request is sent
// even if names do not resolve.
var pairAddrs = map[string]int{"m1": 101, "w1": 102}

// startPair creates a network, and on m1 and w1 a container in it. All three have the same name.
func (f *fleet) startPair(name string, flags ...string) {
	f.t.Helper()
	f.load("busybox", "m1", "w1")
	f.do("m1", "network create -d overlay --attachable --subnet "+pairAddr(name, 0)+"/24", append(flags, name)...)
	for m, last := range pairAddrs {
		f.do(m, fmt.Sprintf("run --detach --name %s --network %[1]s --ip %s busybox sh -c", name, pairAddr(name, last)),
			fmt.Sprintf("yes %s | head -n %d >/tmp/text; exec httpd -f -h /tmp", pairText, pairLines))
	}
}

func pairAddr(network string, last int) string { return fmt.Sprintf("192.168.%d.%d", network[0], last) }

// fetchFromPair has the container on a machine fetch the other's file, and returns the number of lines that arrive.
func (f *fleet) fetchFromPair(name, machine string) int {
	other := pairAddr(name, pairAddrs["m1"]+pairAddrs["w1"]-pairAddrs[machine])
	// The datagram has the text on its way even if no connection is established.
	script := fmt.Sprintf("timeout 1 nslookup %s %s >/dev/null 2>&1; timeout 5 wget -q -O - http://%[2]s/text", pairText, other)
	return strings.Count(f.try(machine, "exec "+name+" sh -c", script).out, pairText)
}

// waitPair waits until both containers get the other's whole file.
func (f *fleet) waitPair(name string) {
	f.t.Helper()
	for m := range pairAddrs {
		f.eventually("the container on "+m+" reaches the other in "+name, func() string {
			return wants(pairLines, f.fetchFromPair(name, m), "lines")
		})
	}
}

// needWireGuard skips the test if the hosts use IPsec in a network.
func (f *fleet) needWireGuard(network string) {
	f.t.Helper()
	options := f.do("w1", "network inspect --format {{.Options}} "+network)
	if strings.Contains(options, "skep.encrypted.kernel") {
		f.t.Skip("SKIPPED: this kernel has IPsec; see make test-vm PART=crypt")
	}
	if !strings.Contains(options, "skep.encrypted.port:"+f.ip("m1")) {
		f.t.Errorf("network inspect does not list m1: %s", options)
	}
}

// captured counts packets: those that contain pairText, and WireGuard's data packets to UDP port 4790.
type captured struct{ readable, wireGuard int }

// capture reads the packets of a machine's link in both directions. The returned function stops it.
func (f *fleet) capture(machine string) (stop func() captured) {
	f.t.Helper()
	ns, err := netns.GetFromPid(f.pid(machine))
	if err != nil {
		f.t.Fatal(err)
	}
	defer ns.Close()
	var socket *os.File
	err = namespace.Do(ns, func() error {
		eth0, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		socket = os.NewFile(uintptr(fd), "capture")
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 32<<20); err != nil {
			return err
		}
		const all = unix.ETH_P_ALL << 8 // in network byte order
		return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: eth0.Index})
	})
	f.t.Cleanup(func() { _ = socket.Close() })
	if err != nil {
		f.t.Fatal(err)
	}
	var got captured
	var reading sync.WaitGroup
	reading.Go(func() {
		const protocol, udp, wireGuardData = 14 + 9, 14 + 20, 4
		for b := make([]byte, 1<<17); ; {
			n, err := socket.Read(b)
			if err != nil {
				return
			}
			if bytes.Contains(b[:n], []byte(pairText)) {
				got.readable++
			}
			if b[protocol] == unix.IPPROTO_UDP && binary.BigEndian.Uint16(b[udp+2:]) == 4790 && binary.LittleEndian.Uint32(b[udp+8:]) == wireGuardData {
				got.wireGuard++
			}
		}
	})
	return func() captured {
		_ = socket.Close()
		reading.Wait()
		return got
	}
}

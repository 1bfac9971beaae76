//go:build root

package networking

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
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestEncryptedNetwork runs an encrypted network between two hosts without IPsec, whose firewalls accept only the
// documented ports from each other. Its traffic is unreadable on the link, and returns after a daemon's restart.
func TestEncryptedNetwork(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	for m, other := range map[string]string{"m1": "w1", "w1": "m1"} {
		f.Inside(m, fmt.Sprintf(`iptables -A INPUT -p udp -s %s -m multiport --dports 4789,4790,7946 -j ACCEPT &&
			iptables -A INPUT -p udp --dport 4000:8000 -j DROP && ip6tables -P INPUT DROP`, f.IP(other)))
	}
	f.Swarm([]string{"m1"}, []string{"w1"})
	startPair(f, "plain")
	stop := capture(f, "w1")
	waitPair(f, "plain")
	if got := stop(); got.readable == 0 {
		t.Fatalf("the capture misses the text of an unencrypted network: %+v", got)
	}

	stop = capture(f, "w1")
	startPair(f, "secret", "--opt", "encrypted")
	waitPair(f, "secret")
	needWireGuard(f, "secret")
	for m, signal := range map[string]string{"m1": "TERM", "w1": "KILL"} {
		daemons.Restart(f, m, signal)
		waitPair(f, "secret")
	}
	if got := stop(); got.readable > 0 || got.wireGuard == 0 {
		t.Errorf("on the link: %+v", got)
	}

	f.Do("w1", "swarm leave")
	if left := f.Inside("w1", "ip -o link show; ip6tables -S"); strings.Contains(left, "sk-wg") || strings.Contains(left, "skw-") {
		t.Errorf("after leaving the swarm:\n%s", left)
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
func startPair(f *fleet.Fleet, name string, flags ...string) {
	f.T.Helper()
	f.Load("busybox", "m1", "w1")
	f.Do("m1", "network create -d overlay --attachable --subnet "+pairAddr(name, 0)+"/24", append(flags, name)...)
	for m, last := range pairAddrs {
		f.Do(m, fmt.Sprintf("run --detach --name %s --network %[1]s --ip %s busybox sh -c", name, pairAddr(name, last)),
			fmt.Sprintf("yes %s | head -n %d >/tmp/text; exec httpd -f -h /tmp", pairText, pairLines))
	}
}

func pairAddr(network string, last int) string { return fmt.Sprintf("192.168.%d.%d", network[0], last) }

// fetchFromPair has the container on a machine fetch the other's file, and returns the number of lines that arrive.
func fetchFromPair(f *fleet.Fleet, name, machine string) int {
	other := pairAddr(name, pairAddrs["m1"]+pairAddrs["w1"]-pairAddrs[machine])
	// The datagram has the text on its way even if no connection is established.
	script := fmt.Sprintf("timeout 1 nslookup %s %s >/dev/null 2>&1; timeout 5 wget -q -O - http://%[2]s/text", pairText, other)
	return strings.Count(f.Try(machine, "exec "+name+" sh -c", script).Out, pairText)
}

// waitPair waits until both containers get the other's whole file.
func waitPair(f *fleet.Fleet, name string) {
	f.T.Helper()
	for m := range pairAddrs {
		f.Eventually("the container on "+m+" reaches the other in "+name, func() string {
			return fleet.Wants(pairLines, fetchFromPair(f, name, m), "lines")
		})
	}
}

// needWireGuard skips the test if the hosts use IPsec in a network.
func needWireGuard(f *fleet.Fleet, network string) {
	f.T.Helper()
	options := f.Do("w1", "network inspect --format {{.Options}} "+network)
	if strings.Contains(options, "skep.encrypted.kernel") {
		f.T.Skip("this kernel has IPsec; see make test-vm PART=crypt")
	}
	if !strings.Contains(options, "skep.encrypted.port:"+f.IP("m1")) {
		f.T.Errorf("network inspect does not list m1: %s", options)
	}
}

// captured counts packets: those that contain pairText, and WireGuard's data packets to UDP port 4790.
type captured struct{ readable, wireGuard int }

// capture reads the packets of a machine's link in both directions. The returned function stops it.
func capture(f *fleet.Fleet, machine string) (stop func() captured) {
	f.T.Helper()
	ns, err := netns.GetFromPid(f.PID(machine))
	if err != nil {
		f.T.Fatal(err)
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
	f.T.Cleanup(func() { _ = socket.Close() })
	if err != nil {
		f.T.Fatal(err)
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

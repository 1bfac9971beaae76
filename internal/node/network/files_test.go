package network

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
)

// TestFilesWithoutASandbox: host-gateway is also resolved for a container in the host's network
// namespace and for one without networks.
func TestFilesWithoutASandbox(t *testing.T) {
	req := SandboxRequest{ContainerID: containerID("c"), Dir: t.TempDir(), ExtraHosts: []string{"gw:host-gateway", "six:[fd00::1]"},
		DNS: []netip.Addr{netip.MustParseAddr("10.1.1.1")}}
	m := &Manager{store: &store{networks: map[string]*hostnet.Network{"id": {ID: "id", Name: network.NetworkBridge, Subnets: bridgeAt("", "172.17.0.1/16").Subnets}}}}
	for _, onHost := range []bool{true, false} {
		must(t, m.WriteFiles(req, onHost))
		hosts, err := os.ReadFile(req.Dir + "/hosts")
		must(t, err)
		if !strings.HasSuffix(string(hosts), "\n172.17.0.1\tgw\nfd00::1\tsix\n") {
			t.Errorf("host network %v: the extra hosts are missing from: %s", onHost, hosts)
		}
		if own := strings.HasPrefix(string(hosts), hostsHead); own == onHost {
			t.Errorf("host network %v: the hosts file has the wrong header: %s", onHost, hosts)
		}
		if resolv, err := os.ReadFile(req.Dir + "/resolv.conf"); err != nil || !strings.HasPrefix(string(resolv), "nameserver 10.1.1.1\n") {
			t.Errorf("resolv.conf: %q, %v", resolv, err)
		}
	}
	if err := new(Manager).WriteFiles(req, true); err == nil || !strings.Contains(err.Error(), "host-gateway") {
		t.Errorf("a host without a bridge: %v", err)
	}
}

// TestHostsOnAFullDisk: /etc/hosts keeps its text if the new one cannot be written.
func TestHostsOnAFullDisk(t *testing.T) {
	s := &sandbox{}
	s.Dir = t.TempDir()
	path := filepath.Join(s.Dir, "hosts")
	const text = "10.0.0.2\tbox\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(faultfs.Fail(func(op, _ string) error {
		if op == "write" {
			return syscall.ENOSPC
		}
		return nil
	}))
	if err := changeHosts(s, "", "10.0.1.2\tbox\n"); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("written: %v", err)
	}
	if b, err := os.ReadFile(path); string(b) != text {
		t.Errorf("hosts file after the failed write = %q, %v; want it unchanged", b, err)
	}
}

// TestHugeHostsFile: a container can be connected and disconnected however long the
// /etc/hosts is that it wrote.
func TestHugeHostsFile(t *testing.T) {
	s := &sandbox{}
	s.Dir = t.TempDir()
	path := filepath.Join(s.Dir, "hosts")
	if err := os.WriteFile(path, []byte("10.0.0.2\tbox\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := changeHosts(s, "10.0.0.2\tbox\n", "10.0.1.2\tbox\n"); err != nil {
		t.Fatal(err)
	}
	if b, _ := os.ReadFile(path); string(b) != "10.0.1.2\tbox\n" {
		t.Errorf("%q", b)
	}
	const endless = 1 << 40
	if err := os.Truncate(path, endless); err != nil {
		t.Fatal(err)
	}
	if err := changeHosts(s, "10.0.1.2\tbox\n", ""); err != nil {
		t.Error(err)
	}
	if st, err := os.Stat(path); err != nil || st.Size() != endless {
		t.Errorf("what the container wrote was changed: %v, %v", st, err)
	}
}

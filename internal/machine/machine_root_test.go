//go:build root

package machine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/testenv"
)

func testFleet(t *testing.T) *Fleet { return testFleetAt(t, "") }

func testFleetAt(t *testing.T, suffix string) *Fleet {
	t.Helper()
	testenv.NeedRoot(t)
	f, err := OpenFleet(fmt.Sprintf("/var/lib/skep-test/machine-%d%s", os.Getpid(), suffix))
	if err != nil {
		t.Fatal(err)
	}
	if err := f.RemoveAll(context.Background()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := f.RemoveAll(context.Background()); err != nil {
			t.Error(err)
		}
		if _, err := net.InterfaceByName(f.Bridge); err == nil {
			t.Errorf("bridge %s is left", f.Bridge)
		}
		if _, err := os.Stat(f.Root); err == nil {
			t.Errorf("%s is left", f.Root)
		}
	})
	return f
}

// get requests port 8080 of the machine. from is another machine, or nil for the host.
func get(t *testing.T, from, m *Machine) (string, error) {
	t.Helper()
	if from == nil {
		c := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
		resp, err := c.Get("http://" + m.Addr.String() + ":8080/")
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		var b bytes.Buffer
		_, err = b.ReadFrom(resp.Body)
		return b.String(), err
	}
	cmd := from.Command("curl", "-s", "--max-time", "5", "http://"+m.Addr.String()+":8080/")
	var out bytes.Buffer
	cmd.Stdout = &out
	err := from.Exec(cmd)
	return out.String(), err
}

// Fleets that are created concurrently, as by parallel tests, never share a subnet.
func TestFleetsChooseTheirSubnetsOneAtATime(t *testing.T) {
	testenv.NeedRoot(t)
	fleets := make([]*Fleet, 8)
	errs := make([]error, len(fleets))
	var wg sync.WaitGroup
	for i := range fleets {
		f, err := OpenFleet(filepath.Join(t.TempDir(), "fleet"))
		if err != nil {
			t.Fatal(err)
		}
		fleets[i] = f
		t.Cleanup(func() {
			if err := f.removeNetwork(); err != nil {
				t.Error(err)
			}
		})
		wg.Go(func() { errs[i] = f.ensureBridge() })
	}
	wg.Wait()
	holder := map[netip.Prefix]int{}
	for i, f := range fleets {
		if errs[i] != nil {
			t.Error(errs[i])
		} else if j, taken := holder[f.Subnet]; taken {
			t.Errorf("fleets %d and %d both have %s", j, i, f.Subnet)
		}
		holder[f.Subnet] = i
	}
}

func TestMachinesAreHostsOfTheirOwn(t *testing.T) {
	f := testFleet(t)
	a, b := f.make(t, "alpha"), f.make(t, "beta")
	for _, m := range []*Machine{a, b} {
		if got, err := get(t, nil, m); err != nil || got != m.Name {
			t.Errorf("from the host, %s answers %q, %v", m.Name, got, err)
		}
	}
	if got, err := get(t, a, b); err != nil || got != "beta" {
		t.Errorf("from alpha, beta answers %q, %v", got, err)
	}
	var out bytes.Buffer
	// Own hostname, own /run, own processes, own /etc.
	err := a.ssh([]string{"hostname; cat /etc/hostname; ls /run | grep -x skep; echo $$; grep -c alpha /etc/hosts"}, nil, &out, &out)
	if err != nil {
		t.Fatal(err, out.String())
	}
	if s := out.String(); !strings.HasPrefix(s, "alpha\nalpha\nskep\n") {
		t.Errorf("inside alpha:\n%s", s)
	}
	a.hasMountsLikeSystemd(t)
	if err := a.ssh([]string{"exit 7"}, nil, &out, &out); err == nil || !strings.Contains(err.Error(), "7") {
		t.Errorf("exit 7 inside came out as %v", err)
	}
	if _, err := f.Create(context.Background(), "alpha", CreateOptions{}); err == nil {
		t.Error("a second alpha was made")
	}
	other := testFleetAt(t, "-other").make(t, "stranger")
	if got, err := get(t, a, other); err == nil {
		t.Errorf("a machine of another fleet answers %q", got)
	}
	if got, err := get(t, other, a); err == nil {
		t.Errorf("%q answers a machine of another fleet", got)
	}
	for _, bad := range []string{"", "../x", "a b", "-x", strings.Repeat("x", 64)} {
		if _, err := f.Create(context.Background(), bad, CreateOptions{}); err == nil {
			t.Errorf("invalid name %q was accepted", bad)
		}
	}
}

func TestPowerAndPartition(t *testing.T) {
	f := testFleet(t)
	ctx := context.Background()
	a, b, c := f.make(t, "alpha"), f.make(t, "beta"), f.make(t, "gamma")

	if err := f.Partition([]*Machine{a, c}); err != nil {
		t.Fatal(err)
	}
	if _, err := get(t, a, b); err == nil {
		t.Error("alpha reaches beta through a partition")
	}
	if got, err := get(t, a, c); err != nil || got != "gamma" {
		t.Errorf("alpha does not reach gamma on the same side of the partition: %q, %v", got, err)
	}
	if got, err := get(t, nil, a); err != nil || got != "alpha" {
		t.Errorf("the host does not reach a partitioned machine: %q, %v", got, err)
	}
	d := f.make(t, "delta") // on the side of beta
	for _, pair := range [][2]*Machine{{a, b}, {a, d}, {d, c}} {
		if _, err := get(t, pair[0], pair[1]); err == nil {
			t.Errorf("with a new machine, %s reaches %s through a partition", pair[0].Name, pair[1].Name)
		}
	}
	if got, err := get(t, b, d); err != nil || got != "delta" {
		t.Errorf("beta does not reach delta on the same side of the partition: %q, %v", got, err)
	}
	if err := f.Heal([]*Machine{a, c}); err != nil {
		t.Fatal(err)
	}
	if got, err := get(t, a, b); err != nil || got != "beta" {
		t.Errorf("after heal: %q, %v", got, err)
	}

	// The machine's disk must survive both a shutdown and a power cut.
	mark := filepath.Join(a.DataRoot(), "mark")
	if err := os.WriteFile(mark, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	for _, down := range []func(context.Context, *Machine) error{f.Stop, f.Kill} {
		f.pause(t, a)
		if err := down(ctx, a); err != nil {
			t.Fatal(err)
		}
		if a.State() != Stopped {
			t.Fatalf("alpha is %s, want stopped", a.State())
		}
		if _, err := get(t, nil, a); err == nil {
			t.Error("a machine that is down answers")
		}
		again, err := f.Get("alpha")
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Start(ctx, again); err != nil {
			t.Fatal(err)
		}
		*a = *again
		if got, err := get(t, b, a); err != nil || got != "alpha" {
			t.Errorf("back on, alpha answers %q, %v", got, err)
		}
	}
	if _, err := os.Stat(mark); err != nil {
		t.Error(err)
	}
	if log, err := os.ReadFile(a.LogFile()); err != nil || !strings.Contains(string(log), "stopped with the host") {
		t.Errorf("its daemon was not told that the host stops: %v\n%s", err, log)
	}

	// A machine that cannot be removed does not prevent the removal of the others.
	stuck := filepath.Join(a.DataRoot(), "stuck")
	if err := errors.Join(os.Mkdir(stuck, 0o755), syscall.Mount("tmpfs", stuck, "tmpfs", 0, "")); err != nil {
		t.Fatal(err)
	}
	err := f.RemoveAll(ctx)
	if e := syscall.Unmount(stuck, 0); e != nil {
		t.Fatal(e)
	}
	if err == nil || !strings.Contains(err.Error(), "alpha") || strings.Contains(err.Error(), "beta") {
		t.Errorf("removal with alpha stuck: %v, want an error that names only alpha", err)
	}
	if left, err := f.List(); err != nil || len(left) != 1 || left[0].State() != Stopped {
		t.Errorf("left: %+v, %v", left, err)
	}
}

func TestDaemonIsStartedAgain(t *testing.T) {
	f := testFleet(t)
	m := f.make(t, "alpha")
	var out bytes.Buffer
	if err := m.ssh([]string{"kill -9 $(pgrep -x -f 'skep daemon.*')"}, nil, &out, &out); err != nil {
		t.Fatal(err, out.String())
	}
	os.Remove(m.Socket())
	if err := m.waitReady(context.Background()); err != nil {
		t.Fatal(err)
	}
}

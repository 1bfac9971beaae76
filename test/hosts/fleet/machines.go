package fleet

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/internal/machine"
)

// Record returns what `skep machine` has stored of a machine. Tests need it too often to start that command.
func (f *Fleet) Record(name string) *machine.Machine {
	f.T.Helper()
	all, err := machine.OpenFleet(f.Root)
	if err != nil {
		f.T.Fatal(err)
	}
	m, err := all.Get(name)
	if err != nil {
		f.T.Fatal(err)
	}
	return m
}

// IP returns a machine's address.
func (f *Fleet) IP(machine string) string {
	if f.sim != nil {
		return f.sim.IP(machine).String()
	}
	return f.Record(machine).Addr.String()
}

// OwnAddr returns the address from which the test reaches a machine.
func (f *Fleet) OwnAddr(machine string) string {
	if f.sim != nil {
		return f.sim.OwnIP().String()
	}
	c, err := net.Dial("udp", net.JoinHostPort(f.IP(machine), "9")) // sends nothing
	if err != nil {
		f.T.Fatal(err)
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).IP.String()
}

// Socket returns the path of the socket of a machine's engine.
func (f *Fleet) Socket(machine string) string { return filepath.Join(f.Root, machine, "skep.sock") }

// PID returns the PID of a machine's init process.
func (f *Fleet) PID(machine string) int {
	f.T.Helper()
	pid := f.Record(machine).Pid
	if pid == 0 {
		f.T.Fatalf("%s has no first process", machine)
	}
	return pid
}

// Prioritize gives the machines the CPU before those of other tests. It is for software whose timeouts expire with the
// usual share, which is less than a third of a core.
func (f *Fleet) Prioritize() {
	if os.WriteFile(filepath.Join("/sys/fs/cgroup/cpu", f.Bridge(), "cpu.shares"), []byte("16384"), 0) == nil {
		return
	}
	if err := os.WriteFile(filepath.Join("/sys/fs/cgroup", f.Bridge(), "cpu.weight"), []byte("1600"), 0); err != nil {
		f.T.Logf("the machines keep their share of the CPU: %v", err)
	}
}

// LimitMemory gives a machine with all its containers that many bytes of memory.
func (f *Fleet) LimitMemory(machine string, bytes int64) {
	f.T.Helper()
	limit := fmt.Append(nil, bytes)
	if os.WriteFile(filepath.Join("/sys/fs/cgroup/memory", f.Bridge(), machine, "memory.limit_in_bytes"), limit, 0) == nil {
		return
	}
	// With cgroup v2, the file exists once the machine has run a container.
	if err := os.WriteFile(filepath.Join("/sys/fs/cgroup", f.Bridge(), machine, "memory.max"), limit, 0); err != nil {
		f.T.Fatal(err)
	}
}

// Bridge returns the name of the fleet's bridge on the host, which is also the name of its cgroups.
func (f *Fleet) Bridge() string {
	f.T.Helper()
	var fleet struct{ Bridge string }
	raw, err := os.ReadFile(filepath.Join(f.Root, "fleet.json"))
	if err = errors.Join(err, json.Unmarshal(raw, &fleet)); err != nil || fleet.Bridge == "" {
		f.T.Fatalf("the fleet's bridge: %v in %s", err, raw)
	}
	return fleet.Bridge
}

// SetFrozen suspends or resumes a machine like a virtual one: neither its processes nor its kernel answer other machines.
func (f *Fleet) SetFrozen(machine string, frozen bool) {
	f.T.Helper()
	v1, v2, command := "THAWED", "0", []string{"heal"}
	if frozen {
		v1, v2, command = "FROZEN", "1", []string{"partition", machine}
	}
	f.Skep("machine", command...)
	if os.WriteFile(filepath.Join("/sys/fs/cgroup/freezer", f.Bridge(), machine, "freezer.state"), []byte(v1), 0) != nil {
		WriteFile(f.T, filepath.Join("/sys/fs/cgroup", f.Bridge(), machine, "cgroup.freeze"), v2)
	}
}

// DataRoot returns a machine's data root, as the machine sees it.
func (f *Fleet) DataRoot(machine string) string { return filepath.Join(f.Root, machine, "data") }

// Disk returns a path by which the test reaches a machine's data root, which may be mounted only inside the machine.
func (f *Fleet) Disk(machine string) string {
	return filepath.Join("/proc", fmt.Sprint(f.PID(machine)), "root", f.DataRoot(machine))
}

// Inside runs a shell command in a machine; it must succeed.
func (f *Fleet) Inside(machine, line string) string {
	f.T.Helper()
	return f.Skep("machine", "ssh", machine, line)
}

// Background runs a shell command in a machine until that is removed, and returns its PID there.
func (f *Fleet) Background(machine, command string) string {
	f.T.Helper()
	return strings.TrimSpace(f.Inside(machine, "setsid "+command+" </dev/null >/run/background.log 2>&1 & echo $!"))
}

// Load loads an image from .cache/images on the machines.
func (f *Fleet) Load(image string, machines ...string) {
	f.T.Helper()
	tar := filepath.Join(Repo(), ".cache", "images", image+".tar")
	if _, err := os.Stat(tar); err != nil {
		f.T.Fatalf("%v: add the image to the subject in scripts/prepare.sh, or run the test's stage of make test-long", err)
	}
	for _, m := range machines {
		f.Do(m, "load -q -i "+tar)
	}
}

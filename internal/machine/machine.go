// Package machine creates virtual hosts on one Linux host, for tests, benchmarks and demos. Each
// has its own network, mount, PID, UTS and IPC namespaces, its own /run and /etc, a data root,
// cgroups and a skep daemon. The package manages the directory of a fleet and everything on the
// host that belongs to it.
package machine

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/skep-dev/skep/internal/errs"
)

// DefaultRoot is the default directory of a fleet. $SKEP_MACHINES selects another one.
const DefaultRoot = "/var/lib/skep-machines"

// The states of a machine.
const (
	Running = "running"
	Stopped = "stopped"
)

var nameRule = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9-]*[a-zA-Z0-9])?$`)

// validName reports whether name is a valid host name.
func validName(name string) bool { return len(name) <= 63 && nameRule.MatchString(name) }

// Fleet has the machines in one directory. They share a bridge and a subnet. Fleets in different
// directories cannot reach each other.
type Fleet struct {
	Root   string `json:"-"`
	Bridge string
	Subnet netip.Prefix
}

// Machine is a virtual host. It is stored in machine.json in its directory.
type Machine struct {
	Name    string
	Addr    netip.Addr
	Link    string // the host's end of its veth pair
	Daemon  string `json:",omitempty"` // runs instead of `skep daemon`
	Args    []string
	Unified bool `json:",omitempty"` // it only has cgroup v2
	Created time.Time
	// Pid is the machine's first process. Started is the start time of that process in clock ticks,
	// which detects a reused pid.
	Pid     int
	Started string
	// Side is the machine's side of a network partition. "" is the main one.
	Side string

	dir string
}

// OpenFleet reads the fleet in a directory. If there is none, it returns a new one without writing
// it.
func OpenFleet(root string) (*Fleet, error) {
	f := &Fleet{Root: root}
	b, err := os.ReadFile(filepath.Join(root, "fleet.json"))
	if errors.Is(err, os.ErrNotExist) {
		h := fnv.New32a()
		h.Write([]byte(root))
		f.Bridge = fmt.Sprintf("%s%06x", bridgePrefix, h.Sum32()&0xffffff)
		return f, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(b, f); err != nil {
		return nil, fmt.Errorf("%s/fleet.json: %w", root, err)
	}
	return f, nil
}

// lock prevents concurrent changes of the fleet, also by other processes.
func (f *Fleet) lock() (unlock func(), err error) {
	if err := os.MkdirAll(f.Root, 0o711); err != nil {
		return nil, err
	}
	fd, err := os.OpenFile(filepath.Join(f.Root, ".lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(fd.Fd()), syscall.LOCK_EX); err != nil {
		fd.Close()
		return nil, err
	}
	// Another process may have changed the fleet meanwhile.
	if fresh, err := OpenFleet(f.Root); err == nil {
		*f = *fresh
	}
	return func() { fd.Close() }, nil
}

func (f *Fleet) dir(name string) string { return filepath.Join(f.Root, name) }

// Get returns a machine by name.
func (f *Fleet) Get(name string) (*Machine, error) {
	if !validName(name) {
		return nil, errs.Invalidf("machine name %q: letters, digits and inner dashes only", name)
	}
	b, err := os.ReadFile(filepath.Join(f.dir(name), "machine.json"))
	if errors.Is(err, os.ErrNotExist) {
		return nil, errs.NotFoundf("no such machine: %s", name)
	}
	if err != nil {
		return nil, err
	}
	m := &Machine{dir: f.dir(name)}
	if err := json.Unmarshal(b, m); err != nil {
		return nil, fmt.Errorf("machine %s: %w", name, err)
	}
	return m, nil
}

// List returns the fleet's machines, sorted by name.
func (f *Fleet) List() ([]*Machine, error) {
	entries, err := os.ReadDir(f.Root)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var all []*Machine
	for _, e := range entries {
		if _, err := os.Stat(filepath.Join(f.Root, e.Name(), "machine.json")); err != nil {
			continue
		}
		m, err := f.Get(e.Name())
		if err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	return all, nil
}

func (m *Machine) save() error { return writeJSON(filepath.Join(m.dir, "machine.json"), m) }

func writeJSON(path string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(path+".new", append(b, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// State returns Running or Stopped, depending on the machine's first process.
func (m *Machine) State() string {
	if m.Pid != 0 && startTime(m.Pid) == m.Started {
		return Running
	}
	return Stopped
}

// Socket returns the host's path of the machine's Engine API socket.
func (m *Machine) Socket() string { return filepath.Join(m.dir, "skep.sock") }

// LogFile returns the path of the daemon's log.
func (m *Machine) LogFile() string { return filepath.Join(m.dir, "daemon.log") }

// DataRoot returns the daemon's data root. It is kept when the machine is stopped or killed.
func (m *Machine) DataRoot() string { return filepath.Join(m.dir, "data") }

// startTime returns the start time of a process in clock ticks since boot, or "" if the process
// does not exist or is a zombie.
func startTime(pid int) string {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return ""
	}
	// The name, in brackets, can have any characters, so parse after the last bracket.
	s := string(b)
	fields := strings.Fields(s[strings.LastIndexByte(s, ')')+1:])
	if len(fields) < 20 || fields[0] == "Z" || fields[0] == "X" { // the state is zombie or dead
		return ""
	}
	return fields[19] // starttime, field 22 in proc_pid_stat(5)
}

// byNames returns the machines with the given names, or an error if one does not exist. With all, it returns all
// machines.
func (f *Fleet) byNames(names []string, all bool) ([]*Machine, error) {
	if all {
		return f.List()
	}
	var ms []*Machine
	for _, n := range names {
		m, err := f.Get(n)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(ms, func(o *Machine) bool { return o.Name == m.Name }) {
			ms = append(ms, m)
		}
	}
	return ms, nil
}

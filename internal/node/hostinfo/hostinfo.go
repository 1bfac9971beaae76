// Package hostinfo detects what this host offers to containers: features of the kernel, privileges of the
// daemon, processors, memory, devices, drivers and plugins. It reads most of it once, when the daemon
// starts.
package hostinfo

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/pkg/apparmor"
	"github.com/containerd/containerd/v2/pkg/cap"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/sys/userns"
	"github.com/opencontainers/selinux/go-selinux"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// Host describes what this machine and the daemon's own privileges allow.
type Host struct {
	Hostname  string
	Kernel    string // the kernel release
	Machine   string // as in uname, such as x86_64
	OS        string // the distribution, with its version
	OSVersion string
	CPUs      int
	Memory    int64 // in bytes
	// OnlineCPUs and MemoryNodes are in the kernel's list format, such as "0-3". They are empty if the kernel
	// does not list them.
	OnlineCPUs, MemoryNodes string

	Cgroups  string // where the hierarchies are mounted
	Unified  bool   // only cgroup v2 is mounted
	AppArmor bool   // AppArmor is enabled
	SELinux  bool   // SELinux is enabled
	// Capabilities are those that the daemon can pass on to containers.
	Capabilities map[string]bool
	OOMScore     int  // the daemon's oom_score_adj; a lower one needs CAP_SYS_RESOURCE
	Journal      bool // journald is available
	// InUserNamespace is true if the daemon itself runs in a user namespace, as in an unprivileged LXC container.
	InUserNamespace bool
	// RecursiveReadOnly is true if the kernel supports recursive read-only mounts.
	RecursiveReadOnly bool

	// Users is the id mapping of containers, except those that ask for the host's user namespace.
	Users Users
	// CDIDirs and Generic are set by the operator: the directories of CDI specs, and the generic resources
	// that tasks can reserve.
	CDIDirs []string
	Generic []swarm.GenericResource
	// Plugins has the external drivers, which can change while the daemon runs.
	Plugins *pluginclient.Registry
}

// cgroups is where the hierarchies are mounted.
const cgroups = "/sys/fs/cgroup"

// Read detects the properties of this host.
func Read(log *slog.Logger) Host {
	h := Host{Cgroups: cgroups, Capabilities: map[string]bool{}, CPUs: runtime.NumCPU(), AppArmor: apparmor.HostSupports(), SELinux: selinux.GetEnabled()}
	var uts unix.Utsname
	if err := unix.Uname(&uts); err == nil {
		h.Hostname, h.Kernel, h.Machine = cString(uts.Nodename[:]), cString(uts.Release[:]), cString(uts.Machine[:])
	}
	h.OS, h.OSVersion = distribution()
	h.Journal = unix.Access("/run/systemd/journal/socket", unix.F_OK) == nil
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err == nil {
		h.Memory = int64(info.Totalram) * int64(info.Unit)
	}
	var st unix.Statfs_t
	if err := unix.Statfs(h.Cgroups, &st); err == nil {
		h.Unified = st.Type == unix.CGROUP2_SUPER_MAGIC
	}
	caps, err := boundingSet()
	if err != nil {
		log.Warn("cannot read the daemon's capabilities", "err", err)
	}
	for _, c := range caps {
		h.Capabilities[c] = true
	}
	h.InUserNamespace = userns.RunningInUserNS()
	h.OnlineCPUs, h.MemoryNodes = online("cpu"), online("node")
	// The call is invalid on purpose: it only shows whether the kernel has mount_setattr(2).
	h.RecursiveReadOnly = !errors.Is(unix.MountSetattr(-1, "", 0, &unix.MountAttr{}), unix.ENOSYS)
	if data, err := os.ReadFile("/proc/self/oom_score_adj"); err == nil {
		h.OOMScore, _ = strconv.Atoi(strings.TrimSpace(string(data)))
	}
	return h
}

// online returns the kernel's list of the online CPUs ("cpu") or memory nodes ("node"), or "".
func online(kind string) string {
	list, _ := os.ReadFile("/sys/devices/system/" + kind + "/online") // not on every kernel
	return strings.TrimSpace(string(list))
}

// RaisesLimits reports whether the daemon may give containers higher resource limits than its own, or a lower OOM
// score. The kernel honours the capability for that only in the first user namespace.
func (h Host) RaisesLimits() bool { return h.Capabilities["CAP_SYS_RESOURCE"] && !h.InUserNamespace }

// HasSwapLimit reports whether this kernel can limit swap by cgroup.
func (h Host) HasSwapLimit() bool {
	return h.Unified || unix.Access(h.Cgroups+"/memory/memory.memsw.limit_in_bytes", unix.F_OK) == nil
}

// HasCPUShares reports whether cgroups support weights for the CPU.
func (h Host) HasCPUShares() bool {
	if !h.Unified {
		return unix.Access(h.Cgroups+"/cpu/cpu.shares", unix.F_OK) == nil
	}

	controllers, _ := os.ReadFile(h.Cgroups + "/cgroup.controllers") // without the file there are none
	return slices.Contains(strings.Fields(string(controllers)), "cpu")
}

// HasIOWeight reports whether cgroups support block I/O weights. It looks at child cgroups, because the root
// cgroup has no weight.
func (h Host) HasIOWeight() bool {
	pattern := "blkio/*/blkio*.weight"
	if h.Unified {
		pattern = "*/io*.weight"
	}
	found, err := filepath.Glob(filepath.Join(h.Cgroups, pattern))
	return err == nil && len(found) > 0
}

// CgroupVersion returns "2" if only cgroup v2 is mounted, and "1" otherwise.
func (h Host) CgroupVersion() string {
	if h.Unified {
		return "2"
	}
	return "1"
}

// boundingSet returns the capabilities this process may hand to a child.
func boundingSet() ([]string, error) {
	data, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return nil, err
	}
	sets, err := cap.ParseProcPIDStatus(bytes.NewReader(data))
	if err != nil {
		return nil, fmt.Errorf("/proc/self/status: %w", err)
	}
	bounding, _ := cap.FromBitmap(sets[cap.Bounding])
	permitted, _ := cap.FromBitmap(sets[cap.Permitted])
	return slices.DeleteFunc(permitted, func(name string) bool { return !slices.Contains(bounding, name) }), nil
}

func cString(b []byte) string {
	b, _, _ = bytes.Cut(b, []byte{0})
	return string(b)
}

const maxRelease = 1 << 20 // bytes of os-release

// distribution reads the distribution's name and version.
func distribution() (name, version string) {
	raw, err := faultfs.ReadAtMost("/etc/os-release", maxRelease)
	if err != nil {
		raw, _ = faultfs.ReadAtMost("/usr/lib/os-release", maxRelease) // without it, the name is "Linux"
	}
	name = "Linux"
	for line := range strings.Lines(string(raw)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		switch value = strings.Trim(value, `"'`); {
		case key == "PRETTY_NAME" && value != "":
			name = value
		case key == "VERSION_ID":
			version = value
		}
	}
	return name, version
}

// Package spec computes the OCI configuration of a container from its record, the host, the daemon's
// defaults and what was prepared for its start. It also validates the options of new containers, fills in
// defaults, and parses mounts, limits and log options. It never starts or mounts anything. engine calls it.
package spec

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/node/engine/cgroup"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/hostinfo"
)

// Daemon has what is the same for all containers of a daemon.
type Daemon struct {
	Host         hostinfo.Host
	Defaults     Defaults
	CgroupParent string // the default
	Snapshotter  string // named in errors about its options
	LogDriver    string // the default
	LogOpts      map[string]string
	Init, Runc   string // the paths of the embedded programs
	// Runtimes returns the paths of other OCI runtimes by their names. If nil, there are none.
	Runtimes func() map[string]string
}

// Start has what was prepared for the start of a container.
type Start struct {
	User specs.User
	Home string // the user's home directory
	// UserNS is the path of the user namespace. If empty, it is the host's.
	UserNS string
	// NetNS, PIDNS and IPCNS are the paths of namespaces to join. If empty, runc creates one.
	NetNS, PIDNS, IPCNS string
	Shm                 string            // the host's path of a shared /dev/shm; if empty, runc mounts one
	Etc                 map[string]string // the host's paths of the files that are mounted into /etc, by name
	Binds               []specs.Mount     // the container's own mounts, with their sources resolved
}

// ShmDir is the mount point of shared memory in containers and on the host.
const ShmDir = "/dev/shm"

// Mapped is the option of an idmapped mount: in a user namespace, it shows files with the ids that they
// have on disk.
const Mapped = "idmap"

// initPath is the path of the init in a container, as in Docker.
const initPath = "/sbin/docker-init"

// New returns the OCI configuration of a container. The notices name options that were reduced to what
// this host allows.
func (d Daemon) New(rec record.Record, with Start) (s *specs.Spec, notices []string, err error) {
	hc := rec.HostConfig
	if err := d.checkInit(hc); err != nil { // the container may have been created by a build of skep with an init
		return nil, nil, err
	}
	sec, err := d.security(hc)
	if err != nil {
		return nil, nil, err
	}
	s = &specs.Spec{
		Version:     specs.Version,
		Root:        &specs.Root{Path: "rootfs", Readonly: hc.ReadonlyRootfs},
		Hostname:    rec.Config.Hostname,
		Domainname:  rec.Config.Domainname,
		Annotations: hc.Annotations,
		Mounts:      d.mounts(hc, with, sec),
		Linux:       &specs.Linux{Sysctl: sysctls(hc, with), CgroupsPath: d.Cgroup(rec), Namespaces: namespaces(hc, with), RootfsPropagation: propagation(with.Binds), MountLabel: rec.MountLabel},
	}
	if slices.ContainsFunc(rec.Mounts, record.Mount.Sealed) {
		dropRWOption(s.Mounts)
	}
	if hc.UTSMode.IsHost() {
		s.Hostname, s.Domainname = "", "" // they are the host's
	}
	if s.Process, notices, err = d.Process(rec, with.User, with.Home); err != nil {
		return nil, nil, err
	}
	if err := d.resources(hc, s); err != nil {
		return nil, nil, err
	}
	if err := d.addRequested(s, hc.DeviceRequests); err != nil {
		return nil, nil, err
	}
	if !hc.Privileged && !sec.openSysPaths {
		s.Linux.MaskedPaths, s.Linux.ReadonlyPaths = Paths(hc)
	}
	return s, notices, d.setSeccomp(s, hc.Privileged, sec)
}

// Paths returns the paths that a container cannot read, and those that it cannot write to.
func Paths(hc *container.HostConfig) (masked, readonly []string) {
	masked, readonly = hc.MaskedPaths, hc.ReadonlyPaths
	if masked == nil && !hc.Privileged {
		masked = defaultMasked()
	}
	if readonly == nil && !hc.Privileged {
		readonly = readonlyPaths
	}
	return masked, readonly
}

// sysctls returns a container's sysctls. As with Docker, a container with its own network needs no
// privilege for low ports and for ping.
func sysctls(hc *container.HostConfig, with Start) map[string]string {
	all := map[string]string{}
	if with.UserNS == "" && // with a user namespace, the network manager has set both sysctls
		!hc.NetworkMode.IsHost() && !hc.NetworkMode.IsContainer() {
		all["net.ipv4.ip_unprivileged_port_start"] = "0"
		all["net.ipv4.ping_group_range"] = "0 2147483647"
	}
	maps.Copy(all, hc.Sysctls)
	return all
}

// Cgroup returns the path of a container's cgroup, relative to the host's hierarchies.
func (d Daemon) Cgroup(rec record.Record) string {
	parent := rec.HostConfig.CgroupParent
	if parent == "" {
		parent = d.CgroupParent
	}
	if rec.Seal != "" {
		parent = cgroup.SealedPath(d.CgroupParent, rec.Seal)
	}
	return path.Join("/", parent, rec.ID)
}

// namespaces returns the namespaces that a container joins or gets, without those that it shares with the
// host.
func namespaces(hc *container.HostConfig, with Start) []specs.LinuxNamespace {
	list := []specs.LinuxNamespace{{Type: specs.MountNamespace}}
	if with.UserNS != "" {
		list = append(list, specs.LinuxNamespace{Type: specs.UserNamespace, Path: with.UserNS})
	}
	for _, ns := range []struct {
		kind specs.LinuxNamespaceType
		path string
		host bool
	}{
		{specs.NetworkNamespace, with.NetNS, hc.NetworkMode.IsHost()},
		{specs.UTSNamespace, "", hc.UTSMode.IsHost()},
		{specs.CgroupNamespace, "", hc.CgroupnsMode.IsHost()},
		{specs.PIDNamespace, with.PIDNS, hc.PidMode.IsHost()},
		{specs.IPCNamespace, with.IPCNS, hc.IpcMode.IsHost()},
	} {
		if !ns.host {
			list = append(list, specs.LinuxNamespace{Type: ns.kind, Path: ns.path})
		}
	}
	return list
}

// mounts returns the system's file systems, the three files in /etc, and the container's own mounts.
func (d Daemon) mounts(hc *container.HostConfig, with Start, sec security) []specs.Mount {
	access := func(rw bool) string { return map[bool]string{true: "rw", false: "ro"}[rw] }
	sys, cgroups := access(hc.Privileged), access(hc.Privileged || sec.writableCgrps)
	list := []specs.Mount{
		{Destination: "/proc", Type: "proc", Source: "proc", Options: []string{"nosuid", "noexec", "nodev"}},
		{Destination: "/dev", Type: "tmpfs", Source: "tmpfs", Options: []string{"nosuid", "strictatime", "mode=755", "size=65536k"}},
		{Destination: "/dev/pts", Type: "devpts", Source: "devpts", Options: []string{"nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"}},
		{Destination: "/sys", Type: "sysfs", Source: "sysfs", Options: []string{"nosuid", "noexec", "nodev", sys}},
		{Destination: "/sys/fs/cgroup", Type: "cgroup", Source: "cgroup", Options: []string{cgroups, "nosuid", "noexec", "nodev"}},
		{Destination: "/dev/mqueue", Type: "mqueue", Source: "mqueue", Options: []string{"nosuid", "noexec", "nodev"}},
	}
	binds := slices.Clone(with.Binds)
	for _, name := range []string{"resolv.conf", "hostname", "hosts"} {
		if src := with.Etc[name]; src != "" && !Mounted(with.Binds, "/etc/"+name) {
			m := specs.Mount{Destination: "/etc/" + name, Type: "bind", Source: src, Options: []string{"rbind", "rprivate", access(!hc.ReadonlyRootfs)}}
			if with.UserNS != "" {
				m.Options = append(m.Options, Mapped)
			}
			binds = append(binds, m)
		}
	}
	if d.hasInit(hc) {
		list = append(list, specs.Mount{Destination: initPath, Type: "bind", Source: d.Init, Options: []string{"bind", "private", "ro"}})
	}
	switch {
	case hc.IpcMode.IsNone():
	case with.Shm != "":
		list = append(list, specs.Mount{Destination: ShmDir, Type: "bind", Source: with.Shm, Options: []string{"rbind", "rprivate", "rw"}})
	default:
		list = append(list, specs.Mount{Destination: ShmDir, Type: "tmpfs", Source: "shm",
			Options: []string{"nosuid", "noexec", "nodev", "mode=1777", fmt.Sprintf("size=%d", hc.ShmSize)}})
	}
	list = slices.DeleteFunc(list, func(m specs.Mount) bool { return Mounted(with.Binds, m.Destination) })
	// Parents are mounted first, so that a volume at /etc does not hide /etc/hosts.
	binds = slices.SortedStableFunc(slices.Values(binds), func(a, b specs.Mount) int {
		return strings.Count(path.Clean(a.Destination), "/") - strings.Count(path.Clean(b.Destination), "/")
	})
	return append(list, binds...)
}

// dropRWOption removes the option rw from binds. That option makes runc remount the path without flags, and by then
// another container can have put a read-only mount there, which would become writable.
func dropRWOption(all []specs.Mount) {
	for i, m := range all {
		if m.Type == "bind" {
			all[i].Options = slices.DeleteFunc(slices.Clone(m.Options), func(o string) bool { return o == "rw" })
		}
	}
}

// propagation returns the propagation of the root directory. Mounts below it propagate only as far as it
// allows.
func propagation(binds []specs.Mount) string {
	has := func(words ...mount.Propagation) bool {
		return slices.ContainsFunc(binds, func(m specs.Mount) bool {
			return slices.ContainsFunc(words, func(w mount.Propagation) bool { return slices.Contains(m.Options, string(w)) })
		})
	}
	switch {
	case has(mount.PropagationShared, mount.PropagationRShared):
		return string(mount.PropagationShared)
	case has(mount.PropagationSlave, mount.PropagationRSlave):
		return string(mount.PropagationRSlave)
	}
	return ""
}

// Mounted reports whether a container mounts something at dst.
func Mounted(binds []specs.Mount, dst string) bool {
	return slices.ContainsFunc(binds, func(m specs.Mount) bool { return filepath.Clean(m.Destination) == dst })
}

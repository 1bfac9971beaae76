package confine

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// capabilities that containers have by default.
var capabilities = []string{
	"AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD",
	"NET_BIND_SERVICE", "NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
}

// securityOptions that restrict a container or are the default.
var securityOptions = []string{
	"no-new-privileges", "no-new-privileges:true", "no-new-privileges=true",
	"apparmor=docker-default", "apparmor:docker-default", "seccomp=builtin",
}

// MaskedPaths returns the paths that containers do not see by default, sorted.
func MaskedPaths() []string {
	return []string{
		"/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats", "/proc/sched_debug",
		"/proc/scsi", "/proc/timer_list", "/proc/timer_stats", "/sys/devices/virtual/powercap", "/sys/firmware",
	}
}

// ReadonlyPaths returns the paths that containers cannot write by default, sorted.
func ReadonlyPaths() []string {
	return []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"}
}

// Processes returns what gives the processes of a container access to the host. It leaves out the runtime and the cgroup
// namespace, which in an existing container may be defaults of the daemon.
func Processes(hc *container.HostConfig, r *cluster.ClientRights) (found Options) {
	found.add(hc.Privileged, "privileged mode")
	found.add(hc.NetworkMode.IsHost(), "the host's network")
	found.add(hc.PidMode.IsHost(), "the host's processes")
	found.add(hc.IpcMode.IsHost(), "the host's IPC namespace")
	found.add(hc.UTSMode.IsHost(), "the host's UTS namespace")
	found.add(hc.UsernsMode.IsHost(), "the host's user namespace")
	found.add(hc.Cgroup != "", "the cgroup of another container")
	found.add(len(hc.Annotations) > 0, "an annotation for the runtime")
	found.add(hc.OomScoreAdj < 0, "a negative OOM score")
	masked := slices.DeleteFunc(slices.Clone(hc.MaskedPaths), throttlePath.MatchString)
	found.add(!isDefault(masked, MaskedPaths()) || !isDefault(hc.ReadonlyPaths, ReadonlyPaths()), "a change of the protected paths in /proc")
	for _, b := range hc.Binds {
		source, rest, named := strings.Cut(b, ":")
		if named && strings.HasPrefix(source, "/") {
			found = append(found, hostPath(source, r)...)
		}
		_, mode, _ := strings.Cut(rest, ":")
		for word := range strings.SplitSeq(mode, ",") {
			found = append(found, propagation(mount.Propagation(word))...)
		}
	}
	return slices.Concat(found, Resources(hc.Resources, r), security(hc.CapAdd, hc.SecurityOpt), mounts(hc.Mounts, r))
}

// Resources returns what only admin may set in the resources of a container.
func Resources(res container.Resources, r *cluster.ClientRights) (found Options) {
	found.add(res.CgroupParent != "", "a cgroup parent")
	found.add(len(res.Devices)+len(res.DeviceCgroupRules) > 0, "a device of the host")
	checkLimitPath := func(p string) { // for other paths, the engine's error would reveal whether a host file exists
		found.add(path.Clean(p) != p || !strings.HasPrefix(p, "/dev/") || strings.HasPrefix(p, "/dev/fd/") || strings.HasPrefix(p, "/dev/shm/"),
			"a limit for %s, which is no device", p)
	}
	for _, d := range res.BlkioWeightDevice {
		checkLimitPath(cmp.Or(d, &blkiodev.WeightDevice{}).Path)
	}
	for _, d := range slices.Concat(res.BlkioDeviceReadBps, res.BlkioDeviceWriteBps, res.BlkioDeviceReadIOps, res.BlkioDeviceWriteIOps) {
		checkLimitPath(cmp.Or(d, &blkiodev.ThrottleDevice{}).Path)
	}
	for _, d := range res.DeviceRequests {
		// Only a request for CDI devices by name alone can be allowed, by the kinds of the devices below.
		found.add(d.Driver != "cdi" || d.Count != 0 || len(d.DeviceIDs) == 0 || len(d.Capabilities)+len(d.Options) > 0, "a device of the host")
		for _, id := range d.DeviceIDs {
			kind, _, _ := strings.Cut(id, "=")
			found = append(found, device(kind, r)...)
		}
	}
	return found
}

// device checks a kind of CDI devices, such as vendor.com/gpu.
func device(kind string, r *cluster.ClientRights) Options {
	if slices.Contains(r.Devices, kind) {
		return nil
	}
	return Options{{"the device " + kind, "--device-add", kind}}
}

// throttlePath matches the paths that the engine masks for each CPU of the host.
var throttlePath = regexp.MustCompile(`^/sys/devices/system/cpu/cpu[0-9]+/thermal_throttle$`)

// isDefault reports whether a list of protected paths is nil or has exactly the default ones. Additional paths are not
// safe either: runc mounts over each path in turn, and once it has mounted over / or a link to it, the remaining paths
// are protected only in a tree that this mount covers.
func isDefault(list, defaults []string) bool {
	return list == nil || slices.Equal(slices.Sorted(slices.Values(list)), defaults)
}

// security returns the added capabilities and the security options that only admin may set.
func security(caps, opts []string) (found Options) {
	for _, c := range caps {
		found.add(!slices.Contains(capabilities, strings.TrimPrefix(strings.ToUpper(c), "CAP_")), "the capability %s", c)
	}
	for _, o := range opts {
		found.add(!slices.Contains(securityOptions, o), "the security option %.40s", o)
	}
	return found
}

// hostPath returns an option unless r allows mounting the host path p. A path with a template is not cleaned, since
// that could remove the template; the rights must have it exactly as it is written.
func hostPath(p string, r *cluster.ClientRights) Options {
	if slices.Contains(strings.Split(p, "/"), "..") { // the kernel resolves a link before "..", unlike path.Clean
		return Named("the host path %s", p)
	}
	if !strings.Contains(p, "{{") {
		p = path.Clean("/" + p)
	}
	switch {
	case r.MayMount(p):
		return nil
	case p == "/":
		return Named("the host path /")
	}
	return Options{{"the host path " + p, "--host-path-add", p}}
}

// propagation returns an option for a shared mount. Such a mount makes the container's root shared too, so that the
// container's other mounts appear on the host.
func propagation(p mount.Propagation) (found Options) {
	found.add(p == mount.PropagationShared || p == mount.PropagationRShared, "the mount propagation %s", p)
	return found
}

// mounts returns what only admin may set in mounts: host paths, shared propagation, drivers and unknown types.
func mounts(all []mount.Mount, r *cluster.ClientRights) (found Options) {
	for _, m := range all {
		switch m.Type {
		case mount.TypeVolume, mount.TypeTmpfs, mount.TypeImage, mount.TypeCluster:
		case mount.TypeBind:
			found = append(found, hostPath(m.Source, r)...)
		default:
			found.add(true, "a mount of type %q", m.Type)
		}
		if o := m.BindOptions; o != nil {
			found = append(found, propagation(o.Propagation)...)
		}
		if o := m.VolumeOptions; o != nil && o.DriverConfig != nil {
			found = append(found, driver(o.DriverConfig.Name, o.DriverConfig.Options, r)...)
		}
	}
	return found
}

// Container returns what only admin may set in a new container, apart from its labels and log options.
func Container(hc *container.HostConfig, r *cluster.ClientRights) Options {
	found := Processes(hc, r)
	found = append(found, sysctls(hc.Sysctls)...)
	found.add(hc.CgroupnsMode.IsHost(), "the host's cgroup namespace")
	found.add(hc.Runtime != "" && hc.Runtime != "runc" && hc.Runtime != "io.containerd.runc.v2", "the runtime %s", hc.Runtime)
	found.add(hc.VolumeDriver != "" && hc.VolumeDriver != "local", "the volume driver %s", hc.VolumeDriver)
	for _, target := range slices.Sorted(maps.Keys(hc.Tmpfs)) {
		found = append(found, mountOptions("tmpfs", hc.Tmpfs[target])...)
	}
	return append(found, volumeLabels(hc.Mounts)...)
}

// globalSysctl matches the settings that some kernels let a network namespace change for the whole host. runc refuses those
// that are in no namespace.
var globalSysctl = regexp.MustCompile(`nf_hooks_lwtunnel|nf_log_all_netns|nf_conntrack_(max|buckets|expect_max)|tcp_allowed_congestion_control`)

func sysctls(all map[string]string) (found Options) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		found.add(globalSysctl.MatchString(key), "the sysctl %s", key)
	}
	return found
}

func volumeLabels(all []mount.Mount) (found Options) {
	for _, m := range all {
		if m.VolumeOptions != nil {
			found = append(found, Labels(m.VolumeOptions.Labels)...)
		}
	}
	return found
}

// Tasks returns what only admin may set in the containers of a service, apart from their networks and log options.
func Tasks(t *swarm.TaskSpec, r *cluster.ClientRights) (found Options) {
	otherRuntime := t.PluginSpec != nil || t.NetworkAttachmentSpec != nil || t.Runtime != "" && t.Runtime != swarm.RuntimeContainer
	found.add(otherRuntime, "the runtime %s", t.Runtime)
	if t.Resources != nil && t.Resources.Reservations != nil {
		for _, g := range t.Resources.Reservations.GenericResources {
			if kind := kindOf(g); strings.Contains(kind, "/") { // nodes turn these into CDI devices
				found = append(found, device(kind, r)...)
			}
		}
	}
	cs := t.ContainerSpec
	if cs == nil {
		return found
	}
	if p := cs.Privileges; p != nil {
		found.add(p.Seccomp != nil && p.Seccomp.Mode != "" && p.Seccomp.Mode != swarm.SeccompModeDefault, "another seccomp profile")
		found.add(p.AppArmor != nil && p.AppArmor.Mode != "" && p.AppArmor.Mode != swarm.AppArmorModeDefault, "another AppArmor profile")
		found.add(p.SELinuxContext != nil && *p.SELinuxContext != swarm.SELinuxContext{}, "another SELinux context")
	}
	found.add(cs.OomScoreAdj < 0, "a negative OOM score")
	for _, m := range cs.Mounts {
		if m.Type == mount.TypeVolume {
			found = append(found, Reserved("volume", m.Source)...)
		}
	}
	return slices.Concat(found, security(cs.CapabilityAdd, nil), mounts(cs.Mounts, r), volumeLabels(cs.Mounts), Labels(cs.Labels),
		sysctls(cs.Sysctls))
}

func kindOf(g swarm.GenericResource) string {
	switch {
	case g.DiscreteResourceSpec != nil:
		return g.DiscreteResourceSpec.Kind
	case g.NamedResourceSpec != nil:
		return g.NamedResourceSpec.Kind
	}
	return ""
}

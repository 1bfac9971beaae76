package access

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/labels"
)

// The functions below return the options of an object that only the role admin may use, because they give
// access to a host, to its devices or to other containers. TestEveryOptionIsJudged fails if the Engine API has a
// field that they do not know.

// clean returns the shortest form of an absolute path.
func clean(p string) string { return path.Clean("/" + p) }

// capabilities that containers have by default.
var capabilities = []string{
	"AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD",
	"NET_BIND_SERVICE", "NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
}

// securityOptions that restrict a container or are the default.
var securityOptions = []string{
	"no-new-privileges", "no-new-privileges:true", "no-new-privileges=true", "apparmor=docker-default", "apparmor:docker-default", "seccomp=builtin",
}

// masked and readOnly are paths that every container must have in MaskedPaths and ReadonlyPaths.
var (
	masked   = []string{"/proc/kcore", "/proc/keys", "/proc/timer_list", "/sys/firmware"}
	readOnly = []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"}
)

// allowedLabels are the labels of skep's own that need no role above operate. All others are for admin.
var allowedLabels = []string{
	labels.Affinity, labels.Fence, labels.Follow, labels.FollowAge, labels.FollowWindow, labels.IP, labels.LabelTemplates, labels.PublishAddress, labels.PublishProxy, labels.PublishSources,
	labels.Rebalance, labels.RestartBackoff, labels.RestartUnhealthy, labels.Scale, labels.ScaleCPU, labels.ScaleIdle, labels.ScaleMemory, labels.ScaleRequests,
	labels.HookPost, labels.HookPre, labels.HookTimeout, labels.HTTPHost, labels.HTTPMaxBody, labels.HTTPPort, labels.HTTPRate, labels.HTTPScheme,
	labels.HTTPSources, labels.HTTPSticky, labels.HTTPTLS,
	labels.Schedule,
	labels.ScheduleLate, labels.ScheduleOverlap, labels.SchedulePaused, labels.ScheduleZone, labels.SecretEnv, labels.StackRevision, labels.StackSum, labels.UnreadyGrace, labels.Weight,
}

// Labels returns the labels that only admin may set.
func Labels(all map[string]string) (found []string) {
	for key := range all {
		own := strings.HasPrefix(key, "skep.") && !slices.Contains(allowedLabels, key)
		if own || strings.HasPrefix(key, "com.docker.swarm.") { // the swarm finds its containers by these
			found = append(found, "the label "+key)
		}
	}
	slices.Sort(found)
	return found
}

// Inside returns what a container has that gives its processes access to the host. paths are the paths that
// may be mounted.
func Inside(hc *container.HostConfig, paths func(string) bool) (found []string) {
	add := func(is bool, what string) {
		if is {
			found = append(found, what)
		}
	}
	add(hc.Privileged, "privileged mode")
	add(hc.NetworkMode.IsHost(), "the host's network")
	add(hc.PidMode.IsHost(), "the host's processes")
	add(hc.IpcMode.IsHost(), "the host's IPC namespace")
	add(hc.UTSMode.IsHost(), "the host's UTS namespace")
	add(hc.UsernsMode.IsHost(), "the host's user namespace")
	add(hc.CgroupParent != "", "a cgroup parent")
	add(len(hc.Devices)+len(hc.DeviceRequests)+len(hc.DeviceCgroupRules) > 0, "devices of the host")
	add(hc.OomScoreAdj < 0, "a negative OOM score")
	add(!covers(hc.MaskedPaths, masked) || !covers(hc.ReadonlyPaths, readOnly), "unprotected paths in /proc")
	found = append(found, security(hc.CapAdd, hc.SecurityOpt)...)
	for _, b := range hc.Binds {
		if source, _, named := strings.Cut(b, ":"); named && strings.HasPrefix(source, "/") && !paths(clean(source)) {
			found = append(found, "the host path "+source)
		}
	}
	return append(found, mounts(hc.Mounts, paths)...)
}

// covers reports whether a list is the default or has everything that is needed.
func covers(list, needs []string) bool {
	return list == nil || !slices.ContainsFunc(needs, func(p string) bool { return !slices.Contains(list, p) })
}

func security(caps, opts []string) (found []string) {
	for _, c := range caps {
		if !slices.Contains(capabilities, strings.TrimPrefix(strings.ToUpper(c), "CAP_")) {
			found = append(found, "the capability "+c)
		}
	}
	for _, o := range opts {
		if !slices.Contains(securityOptions, o) {
			found = append(found, "the security option "+o[:min(len(o), 40)])
		}
	}
	return found
}

func mounts(all []mount.Mount, paths func(string) bool) (found []string) {
	for _, m := range all {
		switch m.Type {
		case mount.TypeVolume, mount.TypeTmpfs, mount.TypeImage, mount.TypeCluster:
			if o := m.VolumeOptions; o != nil && o.DriverConfig != nil {
				found = append(found, Volume(volume.CreateRequest{Driver: o.DriverConfig.Name, DriverOpts: o.DriverConfig.Options})...)
			}
		default:
			if m.Type != mount.TypeBind || !paths(clean(m.Source)) {
				found = append(found, "the host path "+m.Source)
			}
		}
	}
	return found
}

// NewContainer returns what only admin may set in a new container.
func NewContainer(cfg *container.Config, hc *container.HostConfig, paths func(string) bool) []string {
	found := Inside(hc, paths)
	add := func(is bool, what string) {
		if is {
			found = append(found, what)
		}
	}
	add(hc.CgroupnsMode.IsHost(), "the host's cgroup namespace")
	add(hc.Cgroup != "", "the cgroup of another container")
	add(len(hc.Annotations) > 0, "annotations for the runtime")
	add(hc.Runtime != "" && hc.Runtime != "runc" && hc.Runtime != "io.containerd.runc.v2", "the runtime "+hc.Runtime)
	add(hc.VolumeDriver != "" && hc.VolumeDriver != "local", "the volume driver "+hc.VolumeDriver)
	if cfg != nil {
		found = append(found, Labels(cfg.Labels)...)
	}
	return append(found, logging(hc.LogConfig.Config)...)
}

// logging returns options of a log driver that connect the daemon to a socket of the host.
func logging(opts map[string]string) (found []string) {
	for key, value := range opts {
		if strings.HasPrefix(strings.ToLower(strings.TrimSpace(value)), "unix") {
			found = append(found, fmt.Sprintf("the log option %s=%s", key, value))
		}
	}
	slices.Sort(found)
	return found
}

// Resources returns what only admin may change in the resources of a container.
func Resources(r container.Resources) []string {
	return Inside(&container.HostConfig{Resources: r}, func(string) bool { return false })
}

// Tasks returns what only admin may set in the container of a service.
func Tasks(cs *swarm.ContainerSpec, paths func(string) bool) (found []string) {
	if cs == nil {
		return nil
	}
	found = slices.Concat(security(cs.CapabilityAdd, nil), mounts(cs.Mounts, paths), templates(cs.Mounts, paths))
	if p := cs.Privileges; p != nil {
		if s := p.Seccomp; s != nil && s.Mode != "" && s.Mode != swarm.SeccompModeDefault {
			found = append(found, "another seccomp profile")
		}
		if a := p.AppArmor; a != nil && a.Mode != "" && a.Mode != swarm.AppArmorModeDefault {
			found = append(found, "another AppArmor profile")
		}
		if p.SELinuxContext != nil && *p.SELinuxContext != (swarm.SELinuxContext{}) {
			found = append(found, "another SELinux context")
		}
	}
	if cs.OomScoreAdj < 0 {
		found = append(found, "a negative OOM score")
	}
	return append(found, Labels(cs.Labels)...)
}

// templates returns the templates in a service's mounts that could expand to a path of the host. Nodes expand them
// after all checks.
func templates(all []mount.Mount, paths func(string) bool) (found []string) {
	for _, m := range all {
		// Cleaning can remove a template from a path, so the grant must have it as it is written.
		if m.Type == mount.TypeBind && strings.Contains(m.Source, "{{") && paths(clean(m.Source)) && !paths(m.Source) {
			found = append(found, "the host path "+m.Source)
		}
		if o := m.VolumeOptions; o != nil && o.DriverConfig != nil {
			for key, value := range o.DriverConfig.Options {
				if strings.Contains(value, "{{") {
					found = append(found, "a template in the volume option "+key)
				}
			}
		}
	}
	slices.Sort(found)
	return found
}

// Service returns what only admin may set in a service, apart from its container.
func Service(s *swarm.ServiceSpec) []string {
	found := Labels(s.Labels)
	t := s.TaskTemplate
	if t.PluginSpec != nil || t.NetworkAttachmentSpec != nil || t.Runtime != "" && t.Runtime != swarm.RuntimeContainer {
		found = append(found, "the runtime "+string(t.Runtime))
	}
	if t.LogDriver != nil {
		found = append(found, logging(t.LogDriver.Options)...)
	}
	return found
}

// Volume returns what only admin may set in a new volume. A plugin or a file system of the host may have any
// data; those on a network and in memory do not.
func Volume(v volume.CreateRequest) (found []string) {
	if v.Driver != "" && v.Driver != "local" && v.ClusterVolumeSpec == nil {
		return []string{"the volume driver " + v.Driver}
	}
	if typ := v.DriverOpts["type"]; !slices.Contains([]string{"", "tmpfs", "nfs", "nfs4", "cifs"}, typ) {
		return []string{"a volume of type " + typ}
	}
	for o := range strings.SplitSeq(v.DriverOpts["o"], ",") {
		if o = strings.TrimSpace(o); slices.Contains([]string{"bind", "rbind", "move", "remount"}, o) {
			return []string{"the mount option " + o}
		}
	}
	return append(found, Labels(v.Labels)...)
}

// networkOptions that concern the network itself only.
var networkOptions = []string{
	"com.docker.network.driver.mtu", "com.docker.network.bridge.enable_icc", "com.docker.network.bridge.enable_ip_masquerade",
	"com.docker.network.bridge.host_binding_ipv4", "encrypted",
}

// Network returns what only admin may set in a new network.
func Network(n network.CreateRequest) (found []string) {
	if !slices.Contains([]string{"", "default", "bridge", "overlay"}, n.Driver) {
		found = append(found, "the network driver "+n.Driver)
	}
	if n.Ingress {
		found = append(found, "the ingress network")
	}
	if n.IPAM != nil && n.IPAM.Driver != "" && n.IPAM.Driver != "default" {
		found = append(found, "the IPAM driver "+n.IPAM.Driver)
	}
	for key := range n.Options {
		if !slices.Contains(networkOptions, key) {
			found = append(found, "the network option "+key)
		}
	}
	slices.Sort(found)
	return append(found, Labels(n.Labels)...)
}

// Refuse returns an error if a client whose role is not admin uses options that are only for admin.
func (id *Identity) Refuse(found []string) error {
	if len(found) == 0 || id == nil || id.Role == "admin" {
		return nil
	}
	return errs.Deniedf("%s needs the role admin: %s has the role %s", strings.Join(found, ", "), id.Name, id.Role)
}

// MayMount reports whether a client may mount a path of the host.
func (id *Identity) MayMount(p string) bool { return slices.Contains(id.HostPaths, p) }

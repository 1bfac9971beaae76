package plugin

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	api "github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// socketPath is the directory in which a plugin creates its socket.
const socketPath = "/run/docker/plugins"

// dockerPluginDir exists on every host with Docker, so plugins such as vieux/sshfs mount it for their state.
const dockerPluginDir = "/var/lib/docker/plugins"

// request returns the container of a plugin. As in Docker, it has no seccomp or AppArmor profile, and any network type
// but host gives it only a loopback interface.
func (p *instance) request(rec record) (container.CreateRequest, error) {
	c, settings := &rec.Config, rec.Settings.Apply(&rec.Config)
	hostname, _ := os.Hostname() // without one, it gets the container's id
	hc := &container.HostConfig{
		NetworkMode: "none", UsernsMode: "host", CapAdd: c.Linux.Capabilities, Tmpfs: map[string]string{},
		SecurityOpt: []string{"seccomp=unconfined", "apparmor=unconfined", "label=disable"},
		LogConfig:   container.LogConfig{Type: hostinfo.LogJSONFile, Config: map[string]string{"max-size": "1m", "max-file": "2"}},
	}
	if c.IpcHost {
		hc.IpcMode = "host"
	}
	if c.PidHost {
		hc.PidMode = "host"
	}
	if c.Linux.AllowAllDevices {
		hc.DeviceCgroupRules = []string{"a *:* rwm"}
	}
	for _, d := range settings.Devices {
		if d.Path != nil && *d.Path != "" {
			hc.Devices = append(hc.Devices, container.DeviceMapping{PathOnHost: *d.Path, PathInContainer: *d.Path, CgroupPermissions: "rwm"})
		}
	}
	for _, m := range settings.Mounts {
		converted, err := convertMount(m)
		switch {
		case err != nil:
			return container.CreateRequest{}, err
		case converted.Type == mount.TypeTmpfs:
			hc.Tmpfs[m.Destination] = strings.Join(m.Options, ",")
		case converted.Source != "": // without a source, it is an optional mount that was not set
			hc.Mounts = append(hc.Mounts, converted)
		}
	}
	p.addOwnMounts(hc, c)
	return container.CreateRequest{HostConfig: hc, Config: &container.Config{
		Image: rec.Files.ID, Hostname: hostname, Entrypoint: c.Entrypoint, Cmd: settings.Args, Env: settings.Env,
		WorkingDir: c.WorkDir, User: fmt.Sprintf("%d:%d", c.User.UID, c.User.GID),
	}}, nil
}

// addOwnMounts adds the mounts through which the daemon reaches a plugin, and the host's network if the plugin uses it.
func (p *instance) addOwnMounts(hc *container.HostConfig, c *api.Config) {
	bind := func(source, target string, readOnly bool, propagation mount.Propagation) {
		hc.Mounts = slices.DeleteFunc(hc.Mounts, func(m mount.Mount) bool { return path.Clean(m.Target) == target })
		hc.Mounts = append(hc.Mounts, mount.Mount{
			Type: mount.TypeBind, Source: source, Target: target, ReadOnly: readOnly, BindOptions: &mount.BindOptions{Propagation: propagation},
		})
	}
	bind(p.socketDir(), socketPath, false, "")
	if kinds, _ := kindsOf(c); slices.Contains(kinds, pluginclient.Log) {
		bind(p.logDir(), pluginclient.LogPath, true, "")
	}
	if c.PropagatedMount != "" {
		bind(p.mountDir(), path.Clean(c.PropagatedMount), false, mount.PropagationRShared)
	}
	if c.Network.Type != "host" {
		return
	}
	hc.NetworkMode = "host"
	for _, file := range []string{"/etc/hosts", "/etc/resolv.conf"} { // bound, since a copy made at boot could lack the name servers
		alreadyMounted := slices.ContainsFunc(hc.Mounts, func(m mount.Mount) bool { return path.Clean(m.Target) == file })
		if _, err := os.Stat(file); err == nil && !alreadyMounted {
			bind(file, file, true, "")
		}
	}
}

// convertMount converts a mount of a plugin, which has the options of mount(8). For a tmpfs it returns only the type.
func convertMount(m api.Mount) (mount.Mount, error) {
	switch {
	case !path.IsAbs(m.Destination):
		return mount.Mount{}, errs.Invalidf("the destination %q of a plugin's mount is not an absolute path", m.Destination)
	case m.Type == "tmpfs":
		return mount.Mount{Type: mount.TypeTmpfs}, nil
	case m.Type != "bind" && !slices.Contains(m.Options, "bind") && !slices.Contains(m.Options, "rbind"):
		return mount.Mount{}, errs.NotImplementedf("the plugin's mount %s has the type %q, and only bind and tmpfs are supported",
			m.Destination, m.Type)
	}
	options := &mount.BindOptions{NonRecursive: !slices.Contains(m.Options, "rbind")}
	out := mount.Mount{Type: mount.TypeBind, Target: m.Destination, BindOptions: options}
	if m.Source != nil {
		out.Source = *m.Source
		options.CreateMountpoint = path.Clean(out.Source) == dockerPluginDir
	}
	for _, o := range m.Options {
		switch {
		case o == "bind" || o == "rbind":
		case o == "ro" || o == "rw":
			out.ReadOnly = o == "ro"
		case slices.Contains(mount.Propagations, mount.Propagation(o)):
			options.Propagation = mount.Propagation(o)
		default:
			return out, errs.NotImplementedf("the option %q of the plugin's mount %s is not supported", o, m.Destination)
		}
	}
	return out, nil
}

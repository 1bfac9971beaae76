package plugin

import (
	"path"
	"slices"
	"strings"

	api "github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// kindsOf returns the interfaces of a plugin, or an error that names the first one that is not supported.
func kindsOf(c *api.Config) (kinds []string, err error) {
	for _, t := range c.Interface.Types {
		switch strings.ToLower(t.Prefix + "." + t.Capability) {
		case "docker.volumedriver":
			kinds = append(kinds, pluginclient.Volume)
		case "docker.logdriver":
			kinds = append(kinds, pluginclient.Log)
		case "docker.csinode", "docker.csicontroller":
			kinds = append(kinds, pluginclient.CSI)
		default:
			return nil, errs.NotImplementedf("managed plugins of the type %s are not supported, only those for volumes, logs and CSI", t)
		}
	}
	if len(kinds) == 0 {
		return nil, errs.Invalidf("the plugin's interface has no type")
	}
	return slices.Compact(kinds), nil
}

// validate returns an error if a plugin cannot run here with any settings.
func validate(c *api.Config) error {
	kinds, err := kindsOf(c)
	if err != nil {
		return err
	}
	socket, scheme := c.Interface.Socket, c.Interface.ProtocolScheme
	switch {
	case socket == "" || socket == "." || socket == ".." || strings.ContainsAny(socket, "/\x00"):
		return errs.Invalidf("the plugin's socket %q is not the name of a file", socket)
	case scheme != "" && scheme != "moby.plugins.http/v1" && !slices.Equal(kinds, []string{pluginclient.CSI}):
		return errs.NotImplementedf("the plugin's protocol %q is not supported", scheme)
	case !slices.Contains([]string{"", "none", "null", "bridge", "host"}, c.Network.Type):
		return errs.NotImplementedf("the plugin's network type %q is not supported", c.Network.Type)
	case c.PropagatedMount != "" && (!path.IsAbs(c.PropagatedMount) || path.Clean(c.PropagatedMount) == "/"):
		return errs.Invalidf("the plugin's propagated mount %q is not an absolute path below /", c.PropagatedMount)
	}
	for _, m := range c.Mounts {
		if _, err := convertMount(m); err != nil {
			return err
		}
	}
	return nil
}

// privilegesOf returns what a plugin gets beyond a container's defaults, under Docker's names.
func privilegesOf(c *api.Config) api.Privileges {
	all := api.Privileges{}
	add := func(needed bool, name, description string, value ...string) {
		if needed {
			all = append(all, api.Privilege{Name: name, Description: description, Value: value})
		}
	}
	add(c.Network.Type == "host", "network", "use the host's network", c.Network.Type)
	add(c.IpcHost, "host ipc namespace", "share the host's IPC namespace", "true")
	add(c.PidHost, "host pid namespace", "see and signal the host's processes", "true")
	for _, m := range c.Mounts {
		if m.Source != nil {
			add(true, "mount", "mount this path of the host", *m.Source)
		}
	}
	for _, d := range c.Linux.Devices {
		if d.Path != nil {
			add(true, "device", "use this device of the host", *d.Path)
		}
	}
	add(c.Linux.AllowAllDevices, "allow-all-devices", "read, write and create all devices", "true")
	add(len(c.Linux.Capabilities) > 0, "capabilities", "have these further capabilities", c.Linux.Capabilities...)
	return all
}

// checkGranted returns an error that names the first privilege of a plugin that was not granted.
func checkGranted(c *api.Config, granted api.Privileges) error {
	for _, need := range privilegesOf(c) {
		covers := func(g api.Privilege) bool {
			return g.Name == need.Name && !slices.ContainsFunc(need.Value, func(v string) bool { return !slices.Contains(g.Value, v) })
		}
		if !slices.ContainsFunc(granted, covers) {
			return errs.Invalidf("incorrect privileges: the plugin needs %s %v, which was not granted", need.Name, need.Value)
		}
	}
	return nil
}

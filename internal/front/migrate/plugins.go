package migrate

import (
	"context"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/client"
)

// isMovable reports whether skep runs plugins of this kind.
func isMovable(p plugin.Plugin) bool {
	return !slices.ContainsFunc(p.Config.Interface.Types, func(t plugin.CapabilityID) bool {
		return !slices.Contains([]string{"volumedriver", "logdriver", "csicontroller", "csinode"}, t.Capability)
	})
}

func (n *node) hasPlugin(name string) bool {
	return slices.ContainsFunc(n.Plugins, func(p plugin.Plugin) bool { return p.Name == name || p.Name == name+":latest" })
}

// copyPlugins creates Docker's plugins in skep, from their files, so that they have the same version and need no
// registry. They stay disabled while Docker's run.
func (n *node) copyPlugins(ctx context.Context) error {
	for _, p := range only(n.Plugins, isMovable) {
		if err := n.copyPlugin(ctx, p); err != nil {
			return about("plugin", p.Name, err)
		}
	}
	return nil
}

func (n *node) copyPlugin(ctx context.Context, p plugin.Plugin) error {
	// The settings become the defaults, since `set` refuses what is not settable.
	config := clone(p.Config)
	config.Rootfs, config.Args.Value, config.Mounts, config.Linux.Devices = nil, p.Settings.Args, p.Settings.Mounts, p.Settings.Devices
	config.User = plugin.User{} // Docker ignores it
	for i, variable := range config.Env {
		for _, setting := range p.Settings.Env {
			if value, found := strings.CutPrefix(setting, variable.Name+"="); found {
				config.Env[i].Value = &value
			}
		}
	}
	got, err := n.Skep().PluginInspect(ctx, p.Name, client.PluginInspectOptions{})
	got.Plugin.Config.Rootfs = nil
	switch {
	case err == nil && reflect.DeepEqual(got.Plugin.Config, config):
		return nil
	case err == nil:
		_, err = n.Skep().PluginRemove(ctx, p.Name, client.PluginRemoveOptions{Force: true})
	case errdefs.IsNotFound(err):
		err = nil
	}
	if err != nil {
		return err
	}
	return n.send(ctx, config, "copy_plugin", p.Name, n.pluginPath(p, "rootfs"))
}

// pluginPath returns a directory of one of Docker's plugins.
func (n *node) pluginPath(p plugin.Plugin, name string) string {
	return path.Join(n.Root, "plugins", p.ID, name)
}

// switchPlugins enables those of skep's plugins that were enabled in Docker, or disables them.
func (n *node) switchPlugins(ctx context.Context, on bool) error {
	for _, p := range only(n.Plugins, func(p plugin.Plugin) bool { return p.Enabled }) {
		got, err := n.Skep().PluginInspect(ctx, p.Name, client.PluginInspectOptions{})
		switch {
		case !on && errdefs.IsNotFound(err):
			continue
		case err != nil || got.Plugin.Enabled == on:
		case on:
			_, err = n.Skep().PluginEnable(ctx, p.Name, client.PluginEnableOptions{Timeout: int(apiTime.Seconds())})
		default:
			_, err = n.Skep().PluginDisable(ctx, p.Name, client.PluginDisableOptions{Force: true})
		}
		if err != nil {
			return about("plugin", p.Name, err)
		}
	}
	return nil
}

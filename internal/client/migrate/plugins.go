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
// registry. The copies stay disabled as long as Docker's plugins run.
func (n *node) copyPlugins(ctx context.Context) error {
	for _, p := range only(n.Plugins, isMovable) {
		if err := n.copyPlugin(ctx, p); err != nil {
			return about("plugin", p.Name, err)
		}
	}
	return nil
}

// copyPlugin creates a plugin in skep, and gives it Docker's settings. An earlier copy is kept if it has the same
// config, and replaced otherwise.
func (n *node) copyPlugin(ctx context.Context, p plugin.Plugin) error {
	config := p.Config
	config.Rootfs, config.User = nil, plugin.User{} // Docker ignores the user
	got, err := n.Skep().PluginInspect(ctx, p.Name, client.PluginInspectOptions{})
	got.Plugin.Config.Rootfs = nil
	if err == nil && !reflect.DeepEqual(got.Plugin.Config, config) {
		_, err = n.Skep().PluginRemove(ctx, p.Name, client.PluginRemoveOptions{Force: true})
		got.Plugin = plugin.Plugin{}
	}
	if err == nil && got.Plugin.ID == "" || errdefs.IsNotFound(err) {
		err = n.send(ctx, config, "copy_plugin", p.Name, n.pluginPath(p, "rootfs"))
	}
	if args := assignments(p, got.Plugin.Settings); err == nil && len(args) > 0 {
		_, err = n.Skep().PluginSet(ctx, p.Name, client.PluginSetOptions{Args: args})
	}
	return err
}

// assignments returns the arguments of `plugin set` with which a copy runs as Docker's plugin does, also after an upgrade.
// have are the settings of an earlier copy.
func assignments(p plugin.Plugin, have plugin.Settings) (args []string) {
	for _, e := range p.Config.Env {
		for _, setting := range only(p.Settings.Env, func(s string) bool { return strings.HasPrefix(s, e.Name+"=") }) {
			// A default value needs no assignment, unless an earlier copy has another value.
			isDefault := e.Value != nil && setting == e.Name+"="+*e.Value && (have.Env == nil || slices.Contains(have.Env, setting))
			if !isDefault && slices.Contains(e.Settable, "value") {
				args = append(args, setting)
			}
		}
	}
	if a := p.Config.Args; slices.Contains(a.Settable, "value") && (!slices.Equal(a.Value, p.Settings.Args) || len(have.Args) > 0) {
		args = append(args, a.Name+"="+strings.Join(p.Settings.Args, " "))
	}
	for _, m := range p.Config.Mounts { // Docker sets and uses the mounts in Config; those in Settings may be older
		if m.Source != nil && m.Name != "" && slices.Contains(m.Settable, "source") {
			args = append(args, m.Name+".source="+*m.Source)
		}
	}
	for _, d := range p.Settings.Devices {
		if d.Path != nil && d.Name != "" && slices.Contains(d.Settable, "path") {
			args = append(args, d.Name+".path="+*d.Path)
		}
	}
	return args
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

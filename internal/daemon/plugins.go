package daemon

import (
	"context"
	"encoding/json"
	"log/slog"
	"path/filepath"
	"slices"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/plugin"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/node/volume/csi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// openPlugins opens the managed plugins. They come before the engine, whose containers wait for those that they need.
func (r *components) openPlugins(ctx context.Context, c *Config, conf engine.Config, log *slog.Logger) (err error) {
	r.csi, r.redescribe = csi.New(csi.Dir), make(chan struct{}, 1)
	r.csi.Managed = r.host.Plugins
	r.csiMounts = csi.NewMounts(filepath.Join(c.DataRoot, "csi"), r.csi)
	r.plugins, err = plugin.Open(ctx, plugin.Config{
		Dir: filepath.Join(c.DataRoot, "plugins"), RunDir: filepath.Join(c.ExecRoot, "p"),
		Engine: engine.Config{Host: conf.Host, Layers: conf.Layers, Namespace: conf.Namespace, CgroupParent: conf.CgroupParent},
		Files:  image.Plugins{Store: r.images, Owner: c.DataRoot}, Registry: r.host.Plugins,
		Users:   func(name string) (currentUsers, futureUsers []string) { return r.usersOfPlugin(conf.Records, name) },
		Changed: r.pluginChanged, Publish: r.events.Publish, Health: r.health, Log: log,
	})
	if err != nil {
		return err
	}
	r.closers = append(r.closers, r.plugins.Close)
	r.swarmPlugins = &plugin.Follower{Store: r.plugins, InSwarm: func() bool { return r.link.NodeID() != "" }}
	r.logDriver = c.LogDriver
	return nil
}

// usersOfPlugin implements plugin.Config.Users.
func (r *components) usersOfPlugin(records *record.Store, name string) (currentUsers, futureUsers []string) {
	all, mounted := r.volumes.OfPlugin(name)
	for _, v := range all {
		if slices.Contains(mounted, v) {
			currentUsers = append(currentUsers, "volume "+v)
		} else {
			futureUsers = append(futureUsers, "volume "+v)
		}
	}
	for _, task := range r.csiMounts.Tasks(name) {
		currentUsers = append(currentUsers, "task "+task)
	}
	for _, rec := range records.All() {
		if rec.State.Running() && pluginclient.SameName(rec.HostConfig.LogConfig.Type, name) {
			currentUsers = append(currentUsers, "container "+rec.Name)
		}
	}
	return currentUsers, futureUsers
}

// reportPlugins updates the conditions of this host's managed plugins.
func (r *components) reportPlugins() {
	problems := map[string]string{}
	if spec.IsLogPlugin(r.logDriver) && !r.host.Plugins.Installed(r.logDriver, pluginclient.Log) {
		problems[r.logDriver] = "it is the default log driver and is not installed, so containers need --log-driver"
	}
	for _, p := range r.swarmPlugins.Reports() {
		if p.Problem != "" {
			problems[p.Name] = p.Problem
		}
	}
	r.health.Replace(health.Plugin, problems)
}

// unusablePlugins returns the managed plugins that the node's description lists beside its drivers.
func (r *components) unusablePlugins() (all []api.PluginDescription) {
	for _, p := range r.swarmPlugins.Reports() {
		switch p.State {
		case skepapi.PluginDisabled, skepapi.PluginStarting:
			all = append(all, api.PluginDescription{Type: cluster.PluginTypeDisabled, Name: p.Name})
		case skepapi.PluginFailed:
			all = append(all, api.PluginDescription{Type: cluster.PluginTypeFailing, Name: p.Name})
		}
	}
	return all
}

// servePlugins answers a stream of the kind nodeapi.KindPlugins.
func (r *components) servePlugins(_ context.Context, _ func(any) error, send func([]byte) error) error {
	states := []skepapi.PluginState{}
	for _, p := range r.swarmPlugins.Reports() {
		p.Err = p.Err[:min(len(p.Err), maxPluginErr)]
		states = append(states, p.PluginState)
	}
	raw, err := json.Marshal(states)
	if err != nil {
		return err
	}
	return send(raw)
}

// maxPluginErr keeps the states of all plugins within one frame.
const maxPluginErr = 600

// pluginChanged implements plugin.Config.Changed.
func (r *components) pluginChanged() {
	select {
	case r.redescribe <- struct{}{}:
	default:
	}
}

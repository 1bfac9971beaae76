package spec

import (
	"context"
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/node/runtime/collect"
	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

// IsLogPlugin reports whether only a plugin can be the log driver of that name.
func IsLogPlugin(driver string) bool {
	return driver != "" && driver != LogNone && unsupportedDrivers[driver] == "" && !hostinfo.Has(hostinfo.Log, driver)
}

// ValidateDefaultLog is ValidateLog for the daemon's default, which may be a plugin that is not installed yet.
func ValidateDefaultLog(driver string, opts map[string]string) error {
	if IsLogPlugin(driver) {
		return validatePluginLog(opts)
	}
	return ValidateLog(driver, opts)
}

// validatePluginLog validates the options that the engine interprets. The plugin checks the others at the start.
func validatePluginLog(opts map[string]string) error {
	for _, k := range slices.Sorted(maps.Keys(opts)) {
		if _, err := validateLogOpt(opts, k); err != nil {
			return errs.Invalidf("%s", err)
		}
	}
	return nil
}

// LogPlugin returns the plugin that gets a container's lines, or nil if its driver is built in. It waits for a plugin
// that is starting.
func (d Daemon) LogPlugin(ctx context.Context, rec record.Record) (*collect.Plugin, error) {
	lc := rec.HostConfig.LogConfig
	if !IsLogPlugin(lc.Type) {
		return nil, nil
	}
	m, err := d.Host.Plugins.Managed(ctx, lc.Type, pluginclient.Log)
	switch {
	case err != nil:
		return nil, errs.Unavailablef("%s%v", stdio.LoggerErrorPrefix, err)
	case m == nil:
		return nil, errs.Invalidf("%splugin %q not found", stdio.LoggerErrorPrefix, lc.Type)
	}
	return &collect.Plugin{Socket: m.Socket, Dir: m.LogDir, Path: pluginclient.LogPath, Info: collect.PluginInfo{
		Config: lc.Config, ContainerID: rec.ID, ContainerName: "/" + rec.Name, ContainerEntrypoint: rec.Path, ContainerArgs: rec.Args,
		ContainerImageID: rec.ImageID, ContainerImageName: rec.ImageName, ContainerCreated: rec.Created,
		ContainerEnv: rec.Config.Env, ContainerLabels: rec.Config.Labels, DaemonName: "docker",
	}}, nil
}

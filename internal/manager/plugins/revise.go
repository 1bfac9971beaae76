package plugins

import (
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// maxRegistryAuth limits the credentials that nodes get with each plugin.
const maxRegistryAuth = 16 << 10

// revise fills p with the result of a change to old, which is nil for an unknown name.
func revise(p, old *cluster.Plugin, c skepapi.PluginChange, source skepapi.PluginSource) (warnings []string, err error) {
	exists := old != nil && !old.Removed
	switch {
	case len(source.RegistryAuth) > maxRegistryAuth:
		return nil, errs.Invalidf("the credentials for the registry have more than %d bytes", maxRegistryAuth)
	case c.Action == skepapi.PluginInstall && exists:
		return nil, errs.Conflictf("plugin %s is already on all nodes: use 'plugin upgrade --nodes' or 'plugin set --nodes'", c.Name)
	case c.Action == skepapi.PluginRemove && old != nil: // a second removal may add force
		p.Name, p.Removed, p.Force = c.Name, true, c.Force
		return nil, nil
	case c.Action != skepapi.PluginInstall && !exists:
		return nil, errs.NotFoundf("plugin %s was not installed with --nodes", c.Name)
	case exists:
		p.WantedPlugin, p.Config = old.WantedPlugin, old.Config
	}
	p.Name, p.Force = c.Name, c.Force
	switch c.Action {
	case skepapi.PluginInstall, skepapi.PluginUpgrade:
		p.Remote, p.Digest, p.RegistryAuth, p.Config = source.Remote, source.Digest, source.RegistryAuth, source.Config
		p.Privileges, p.Disabled = c.Privileges, p.Disabled || c.Disabled
		p.Settings, warnings = p.Settings.For(&p.Config)
	case skepapi.PluginEnable, skepapi.PluginDisable:
		p.Disabled = c.Action == skepapi.PluginDisable
	}
	p.Settings, err = p.Settings.With(&p.Config, c.Settings)
	return warnings, err
}

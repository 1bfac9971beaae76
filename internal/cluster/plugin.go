package cluster

import (
	"strings"

	"github.com/moby/moby/api/types/plugin"
)

// SamePlugin reports whether two names mean one plugin. The tag latest is optional.
func SamePlugin(a, b string) bool {
	return strings.TrimSuffix(a, ":latest") == strings.TrimSuffix(b, ":latest")
}

// The types under which a node's description lists the managed plugins that it has and cannot use. One that
// is starting still counts as disabled.
const (
	PluginTypeDisabled = "Disabled"
	PluginTypeFailing  = "Failing"
)

// MaxPlugins limits the managed plugins of a host, and those of a swarm.
const MaxPlugins = 32

// Plugin is a managed plugin that all nodes of the swarm have.
type Plugin struct {
	ID string
	Meta
	WantedPlugin
	Config plugin.Config // for checking settings
}

// WantedPlugin contains everything that a node needs to install a plugin.
type WantedPlugin struct {
	Name       string // with its tag
	Revision   string // changes with every write
	Remote     string // the name in its registry
	Digest     string // what Remote meant when its privileges were granted
	Privileges plugin.Privileges
	// RegistryAuth has the credentials for Remote, in the format of the API's header. It may be empty.
	RegistryAuth string
	Settings     PluginSettings
	Disabled     bool
	// Removed means that nodes remove the plugin. A plugin that is merely missing from the state stays on them, so that
	// restoring an earlier state deletes no data.
	Removed bool
	Force   bool // nodes apply this revision while the plugin is in use
}

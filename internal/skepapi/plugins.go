package skepapi

import (
	"slices"

	"github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/errs"
)

// PluginAction is a change of a plugin on all nodes.
type PluginAction string

// The values of PluginAction.
const (
	PluginInstall PluginAction = "install"
	PluginUpgrade PluginAction = "upgrade"
	PluginSet     PluginAction = "set"
	PluginEnable  PluginAction = "enable"
	PluginDisable PluginAction = "disable"
	PluginRemove  PluginAction = "remove"
)

// PluginChange is a client's request to change a plugin on all nodes.
type PluginChange struct {
	Action PluginAction
	Name   string
	Force  bool `json:",omitempty"`
	// Settings are KEY=VALUE, for install and set.
	Settings []string `json:",omitempty"`
	// Disabled is for install.
	Disabled bool `json:",omitempty"`

	// The remaining fields are for install and upgrade.

	Remote     string            `json:",omitempty"`
	Privileges plugin.Privileges `json:",omitempty"`
	// WithRegistryAuth sends the request's credentials for the registry to the nodes.
	WithRegistryAuth bool `json:",omitempty"`
}

// Validate returns an error if the action is unknown, or a field does not belong to it.
func (c PluginChange) Validate() error {
	installs := c.Action == PluginInstall || c.Action == PluginUpgrade
	switch {
	case !installs && !slices.Contains([]PluginAction{PluginSet, PluginEnable, PluginDisable, PluginRemove}, c.Action):
		return errs.Invalidf("unknown action %q", c.Action)
	case installs && c.Remote == "":
		return errs.Invalidf("%s needs Remote", c.Action)
	case !installs && (c.Remote != "" || len(c.Privileges) > 0 || c.WithRegistryAuth):
		return errs.Invalidf("Remote, Privileges and WithRegistryAuth are only for install and upgrade")
	case len(c.Settings) > 0 && c.Action != PluginInstall && c.Action != PluginSet:
		return errs.Invalidf("Settings are only for install and set")
	case c.Disabled && c.Action != PluginInstall:
		return errs.Invalidf("Disabled is only for install")
	}
	return nil
}

// PluginSource is what a registry has under the name of a plugin.
type PluginSource struct {
	Remote, Digest, RegistryAuth string
	Config                       plugin.Config
}

// PluginRevision is the result of a PluginChange.
type PluginRevision struct {
	Name, Revision string
	Warnings       []string `json:",omitempty"`
}

// The values of PluginState.State.
const (
	PluginPending  = "pending" // the node has not applied the swarm's revision yet
	PluginStarting = "starting"
	PluginRunning  = "running"
	PluginDisabled = "disabled"
	PluginRemoved  = "removed"
	PluginWaiting  = "waiting" // the change waits until the plugin is not in use
	PluginFailed   = "failed"
	PluginUnknown  = "unknown" // the node does not answer
	PluginNodeDown = "down"
)

// PluginState is the state of a managed plugin on one node.
type PluginState struct {
	NodeID, Hostname string
	Name             string
	Remote           string `json:",omitempty"`
	Revision         string `json:",omitempty"` // of the swarm's plugin that State is about; empty for the node's own
	Removing         bool   `json:",omitempty"` // that revision removes the plugin
	State            string
	Err              string `json:",omitempty"`
}

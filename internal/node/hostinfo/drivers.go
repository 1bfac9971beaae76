package hostinfo

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// The kinds of drivers, as named in the API.
const (
	Log     = "Log"
	Network = "Network"
	Volume  = "Volume"
)

// The names of the built-in drivers.
const (
	LogFluentd  = "fluentd"
	LogGELF     = "gelf"
	LogJournald = "journald"
	LogJSONFile = "json-file"
	LogLocal    = "local" // stored in the same format as json-file
	LogSyslog   = "syslog"

	NetworkBridge  = "bridge"
	NetworkHost    = "host"
	NetworkIPvlan  = "ipvlan"
	NetworkMacvlan = "macvlan"
	NetworkNull    = "null"
	NetworkOverlay = "overlay"

	VolumeLocal = "local"
)

// Drivers returns the sorted names of the built-in drivers of a kind.
func Drivers(kind string) []string {
	switch kind {
	case Log:
		return []string{LogFluentd, LogGELF, LogJournald, LogJSONFile, LogLocal, LogSyslog}
	case Network:
		return []string{NetworkBridge, NetworkHost, NetworkIPvlan, NetworkMacvlan, NetworkNull, NetworkOverlay}
	case Volume:
		return []string{VolumeLocal}
	}
	return nil
}

// Has reports whether there is a built-in driver of that kind and name.
func Has(kind, name string) bool { return slices.Contains(Drivers(kind), name) }

// Drivers returns the drivers of a kind that this host has now: the built-in ones that work here, and the
// plugins that are known to implement it. It does not wait for plugins.
func (h Host) Drivers(kind string) []string {
	all := Drivers(kind)
	switch kind {
	case Volume:
		all = append(all, h.Plugins.Names(pluginclient.Volume)...)
	case Log:
		all = slices.DeleteFunc(all, func(name string) bool { return name == LogJournald && !h.Journal })
		for _, m := range h.Plugins.Running(pluginclient.Log) {
			all = append(all, m.Name)
		}
	}
	return all
}

// Describe returns the node description, which managers use to schedule tasks.
func (h Host) Describe(engineVersion string, labels map[string]string) swarm.NodeDescription {
	d := swarm.NodeDescription{
		Hostname:  h.Hostname,
		Platform:  swarm.Platform{Architecture: h.Machine, OS: "linux"},
		Resources: swarm.Resources{NanoCPUs: int64(h.CPUs) * 1e9, MemoryBytes: h.Memory, GenericResources: h.Generic},
		Engine:    swarm.EngineDescription{EngineVersion: engineVersion, Labels: labels},
	}
	for _, kind := range []string{Log, Network, Volume} {
		for _, name := range h.Drivers(kind) {
			d.Engine.Plugins = append(d.Engine.Plugins, swarm.PluginDescription{Type: kind, Name: name})
		}
	}
	return d
}

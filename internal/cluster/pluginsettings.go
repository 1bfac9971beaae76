package cluster

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/errs"
)

// PluginSettings are the values that users have set, by the name of the variable, mount, device or arguments. All
// other settings have the plugin's defaults, which an upgrade may change.
type PluginSettings map[string]string

// maxPluginSettings limits the bytes of a plugin's settings.
const maxPluginSettings = 32 << 10

// settable is an entry of a plugin's configuration that has a name.
type settable struct {
	name   string
	field  string   // the only field that can be set in this kind of entry
	fields []string // those that the plugin allows to be set
}

func (s settable) allowed() bool { return slices.Contains(s.fields, s.field) }

func settablesOf(c *plugin.Config) (all []settable) {
	for _, e := range c.Env {
		all = append(all, settable{e.Name, "value", e.Settable})
	}
	for _, m := range c.Mounts {
		all = append(all, settable{m.Name, "source", m.Settable})
	}
	for _, d := range c.Linux.Devices {
		all = append(all, settable{d.Name, "path", d.Settable})
	}
	all = append(all, settable{c.Args.Name, "value", c.Args.Settable})
	return slices.DeleteFunc(all, func(s settable) bool { return s.name == "" })
}

// With returns a copy of s with assignments of the form NAME[.FIELD]=VALUE. Errors never contain a value, which may be
// a password.
func (s PluginSettings) With(c *plugin.Config, assignments []string) (PluginSettings, error) {
	out, all := PluginSettings{}, settablesOf(c)
	maps.Copy(out, s)
	for _, a := range assignments {
		key, value, _ := strings.Cut(a, "=")
		i := slices.IndexFunc(all, func(e settable) bool { return key == e.name || key == e.name+"."+e.field })
		switch {
		case i < 0:
			return nil, errs.Invalidf("setting %q not found in the plugin configuration", key)
		case !all[i].allowed():
			return nil, errs.Invalidf("%q is not settable", key)
		case strings.ContainsRune(value, 0):
			return nil, errs.Invalidf("the value of %q has a zero byte", key)
		case all[i].field != "value" && value != "" && !path.IsAbs(value): // the source of a mount, or the path of a device
			return nil, errs.Invalidf("the value of %q is not an absolute path", key)
		}
		out[all[i].name] = value
	}
	size := 0
	for name, value := range out {
		size += len(name) + len(value)
	}
	if size > maxPluginSettings {
		return nil, errs.Invalidf("the settings have more than %d bytes", maxPluginSettings)
	}
	return out, nil
}

// For returns the settings that another version of the plugin accepts, and a warning for each of the others.
func (s PluginSettings) For(c *plugin.Config) (out PluginSettings, warnings []string) {
	out = PluginSettings{}
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if next, err := out.With(c, []string{name + "=" + s[name]}); err == nil {
			out = next
		} else {
			warnings = append(warnings, fmt.Sprintf("the setting %s is dropped: %v", name, err))
		}
	}
	return out, warnings
}

// Apply returns the settings with which the plugin runs.
func (s PluginSettings) Apply(c *plugin.Config) plugin.Settings {
	value := func(name string, fallback *string) *string {
		if v, set := s[name]; set {
			return &v
		}
		return fallback
	}
	out := plugin.Settings{
		Args: append([]string{}, c.Args.Value...), Env: []string{}, Mounts: []plugin.Mount{}, Devices: []plugin.Device{},
	}
	for _, e := range c.Env {
		if v := value(e.Name, e.Value); v != nil {
			out.Env = append(out.Env, e.Name+"="+*v)
		}
	}
	for _, m := range c.Mounts {
		m.Source = value(m.Name, m.Source)
		out.Mounts = append(out.Mounts, m)
	}
	for _, d := range c.Linux.Devices {
		d.Path = value(d.Name, d.Path)
		out.Devices = append(out.Devices, d)
	}
	if v := value(c.Args.Name, nil); v != nil {
		out.Args = strings.Fields(*v)
	}
	return out
}

package cluster

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/plugin"
)

func configWithSettings() *plugin.Config {
	return &plugin.Config{
		Env: []plugin.Env{
			{Name: "a.b", Value: new("default"), Settable: []string{"value"}}, {Name: "UNSET", Settable: []string{"value"}},
			{Name: "FIXED", Value: new("1")},
		},
		Mounts: []plugin.Mount{{Name: "cache", Source: new("/old"), Settable: []string{"source"}}},
		Linux:  plugin.LinuxConfig{Devices: []plugin.Device{{Name: "disk", Settable: []string{"path"}}}},
		Args:   plugin.Args{Name: "args", Value: []string{"-q"}, Settable: []string{"value"}},
	}
}

func TestPluginSettingsReplaceDefaults(t *testing.T) {
	c := configWithSettings()
	s, err := PluginSettings(nil).With(c, []string{"a.b=x=y", "cache.source=/new", "disk=/dev/x", "args=-v  --all"})
	if err != nil {
		t.Fatal(err)
	}
	got := s.Apply(c)
	if !slices.Equal(got.Env, []string{"a.b=x=y", "FIXED=1"}) || !slices.Equal(got.Args, []string{"-v", "--all"}) ||
		*got.Mounts[0].Source != "/new" || *got.Devices[0].Path != "/dev/x" || *c.Mounts[0].Source != "/old" {
		t.Errorf("%+v", got)
	}
}

func TestInvalidPluginSettingsAreRefusedWithoutTheirValue(t *testing.T) {
	for assignment, want := range map[string]string{
		"FIXED=hunter2": "not settable", "other=hunter2": "not found", "cache.path=/hunter2": "not found",
		"cache=hunter2": "absolute path", "UNSET=hunter2\x00": "zero byte", "UNSET=" + strings.Repeat("hunter2", 5000): "more than",
	} {
		_, err := PluginSettings{}.With(configWithSettings(), []string{assignment})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%.30s: %v", assignment, err)
		}
	}
}

func TestUpgradeNamesThePluginSettingsThatItDrops(t *testing.T) {
	s, warnings := PluginSettings{"cache": "/new", "GONE": "x"}.For(configWithSettings())
	if len(s) != 1 || s["cache"] != "/new" || len(warnings) != 1 || !strings.Contains(warnings[0], "GONE") {
		t.Errorf("%v %q", s, warnings)
	}
}

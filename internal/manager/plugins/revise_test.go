package plugins

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestRevisionsOfAPlugin(t *testing.T) {
	source := skepapi.PluginSource{
		Digest: "first", RegistryAuth: "auth", Config: plugin.Config{Env: []plugin.Env{{Name: "A", Settable: []string{"value"}}}},
	}
	var p *cluster.Plugin
	change := func(refusal string, c skepapi.PluginChange) {
		t.Helper()
		next := &cluster.Plugin{}
		_, err := revise(next, p, c, source)
		if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
			t.Fatalf("%s: %v, want %q", c.Action, err, refusal)
		}
		if err == nil {
			p = next
		}
	}
	change("not installed", skepapi.PluginChange{Action: skepapi.PluginRemove})
	change("", skepapi.PluginChange{Action: skepapi.PluginInstall, Settings: []string{"A=1"}, Disabled: true, Force: true})
	change("already", skepapi.PluginChange{Action: skepapi.PluginInstall})
	source.Digest = "second"
	if change("", skepapi.PluginChange{Action: skepapi.PluginUpgrade}); p.Digest != "second" || p.Settings["A"] != "1" || !p.Disabled || p.Force {
		t.Errorf("after an upgrade: %+v", p.WantedPlugin)
	}
	if change("", skepapi.PluginChange{Action: skepapi.PluginRemove}); !p.Removed || p.RegistryAuth != "" || len(p.Settings) > 0 {
		t.Errorf("after a removal: %+v", p.WantedPlugin)
	}
	change("not installed", skepapi.PluginChange{Action: skepapi.PluginEnable})
	if change("", skepapi.PluginChange{Action: skepapi.PluginInstall}); p.Removed || p.Disabled {
		t.Errorf("after a second installation: %+v", p.WantedPlugin)
	}
}

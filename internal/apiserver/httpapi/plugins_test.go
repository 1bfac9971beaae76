package httpapi

import (
	"context"
	"encoding/json"
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/image"
	managed "github.com/skep-dev/skep/internal/node/plugin"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/node/plugin/plugintest"
	"github.com/skep-dev/skep/internal/skepapi"
)

// TestPlugins: a program with a socket in the directory is listed as a plugin.
func TestPlugins(t *testing.T) {
	dir := t.TempDir()
	p := plugintest.New(t, dir, "comb")
	host := Host{Host: hostinfo.Host{Plugins: pluginclient.New(pluginclient.Dirs{Sockets: dir})}}
	handlers := pluginHandlers{&host, noPlugins{}}
	ask := func(path, name string, h handler, into any) {
		t.Helper()
		r, w := httptest.NewRequest("GET", path, nil), httptest.NewRecorder()
		r = r.WithContext(context.WithValue(r.Context(), exchangeKey{}, &exchange{rights: new(access.Guard).Begin(nil, "")}))
		r.SetPathValue("name", name)
		if err := h(w, r); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		if err := json.Unmarshal(w.Body.Bytes(), into); err != nil {
			t.Fatalf("%s: %v", w.Body, err)
		}
	}
	for query, want := range map[string]int{
		"": 1, `?filters={"enabled":{"true":true}}`: 1, `?filters={"enabled":{"false":true}}`: 0,
		`?filters={"capability":{"volumedriver":true}}`: 1, `?filters={"capability":{"authz":true}}`: 0,
	} {
		var list plugin.ListResponse
		if ask("/plugins"+query, "", handlers.list, &list); len(list) != want {
			t.Errorf("%s: %+v", query, list)
		}
	}
	var one, same plugin.Plugin
	ask("/plugins/comb/json", "comb", handlers.inspect, &one)
	ask("/plugins/x/json", one.ID[:12], handlers.inspect, &same)
	if one.Name != "comb" || same.Name != "comb" || !one.Enabled || one.Config.Interface.Socket != "unix://"+p.Socket || one.Config.Interface.Types[0].String() != "docker.volumedriver/1.0" {
		t.Errorf("%+v", one)
	}
	p.Answer(func(string) (string, bool) { return `{"Err": "not now"}`, true })
	p.Stop()
	p.Start(t)
	ask("/plugins/comb/json", "comb", handlers.inspect, &one)
	if one.Enabled || !strings.Contains(one.Config.Description, "not now") {
		t.Errorf("%+v", one)
	}
	p.Answer(nil)
	host.Plugins.All(t.Context())
	var info system.Info = host.info()
	if got := info.Plugins.Volume; len(got) != 2 || got[1] != "comb" {
		t.Errorf("volume plugins in info = %v, want two, the second being comb", got)
	}
}

// noPlugins is a host outside of a swarm that has no managed plugins, and finds none in a registry.
type noPlugins struct{}

func noPlugin(ref string) error { return errs.NotFoundf("plugin %q not found", ref) }

func (noPlugins) List() []plugin.Plugin                                       { return nil }
func (noPlugins) Inspect(ref string) (plugin.Plugin, error)                   { return plugin.Plugin{}, noPlugin(ref) }
func (noPlugins) Create(context.Context, string, io.Reader) error             { return errs.Invalidf("no archive") }
func (noPlugins) Set(_ context.Context, ref string, _ []string) error         { return noPlugin(ref) }
func (noPlugins) Enable(_ context.Context, ref string, _ time.Duration) error { return noPlugin(ref) }
func (noPlugins) Disable(_ context.Context, ref string, _ bool) error         { return noPlugin(ref) }
func (noPlugins) Remove(_ context.Context, ref string, _ bool) error          { return noPlugin(ref) }
func (noPlugins) States(context.Context) ([]skepapi.PluginState, error)       { return nil, errNotManager() }

func (noPlugins) Privileges(_ context.Context, ref string, _ *registry.AuthConfig) (plugin.Privileges, error) {
	return nil, noPlugin(ref)
}

func (noPlugins) Resolve(_ context.Context, from managed.Source) (skepapi.PluginSource, error) {
	return skepapi.PluginSource{}, noPlugin(from.Remote)
}

func (noPlugins) Install(_ context.Context, ref string, _ managed.Source, _ image.Progress) error {
	return noPlugin(ref)
}

func (noPlugins) Upgrade(_ context.Context, ref string, _ managed.Source, _ image.Progress) error {
	return noPlugin(ref)
}

func (noPlugins) Push(_ context.Context, ref string, _ *registry.AuthConfig, _ image.Progress) error {
	return noPlugin(ref)
}

func (noPlugins) Change(context.Context, skepapi.PluginChange, func() (skepapi.PluginSource, error)) (skepapi.PluginRevision, error) {
	return skepapi.PluginRevision{}, errNotManager()
}

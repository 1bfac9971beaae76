package httpapi

import (
	"context"
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/internal/front/access"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/hostinfo/plugins"
	"github.com/skep-dev/skep/internal/node/hostinfo/plugins/plugintest"
)

// TestPlugins: a program with a socket in the directory is listed as a plugin.
func TestPlugins(t *testing.T) {
	dir := t.TempDir()
	p := plugintest.New(t, dir, "comb")
	host := Host{Host: hostinfo.Host{Plugins: plugins.New(plugins.Dirs{Sockets: dir})}}
	handlers := pluginHandlers{&host}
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

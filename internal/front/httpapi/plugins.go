package httpapi

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/filters"
	"github.com/skep-dev/skep/internal/node/hostinfo/plugins"
)

// pluginHandlers serves the plugins on this host. The daemon uses them and does not run them.
type pluginHandlers struct{ host *Host }

func (h *pluginHandlers) routes() []route {
	return []route{
		{"GET /plugins", reads, listing, 0, h.list},
		{"GET /plugins/privileges", reads, quick, 0, refusePlugin}, // the first request of an installation
		{"GET /plugins/{name...}/json", reads, quick, 0, h.inspect},
		{"POST /plugins/{name...}", writes, quick, 0, refusePlugin},
		{"DELETE /plugins/{name...}", writes, quick, 0, refusePlugin},
	}
}

// refusePlugin answers 501 and explains how to use a plugin: the user runs it as a program or as a
// container.
func refusePlugin(http.ResponseWriter, *http.Request) error {
	return errs.NotImplementedf("skep does not install or run plugins: run the plugin's program, or its image as a container, and have it put its socket into /run/docker/plugins")
}

func (h *pluginHandlers) list(w http.ResponseWriter, r *http.Request) error {
	f, err := knownFilters(r, filters.Plugins)
	if err != nil {
		return err
	}
	_, asked := f["enabled"]
	enabled, err := boolFilter(f, "enabled", true)
	if err != nil {
		return err
	}
	list := plugin.ListResponse{}
	for _, p := range h.host.Plugins.All(r.Context()) {
		shown := describePlugin(p)
		can := filters.Any(f, "capability", func(want string) bool {
			return slices.ContainsFunc(shown.Config.Interface.Types, func(t plugin.CapabilityID) bool { return t.Capability == want || t.String() == want })
		})
		if can && (!asked || shown.Enabled == enabled) {
			list = append(list, shown)
		}
	}
	return writeJSON(w, r, http.StatusOK, list)
}

// inspect finds a plugin by name or id. `docker inspect` requests a plugin after all other kinds of
// objects.
func (h *pluginHandlers) inspect(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("name")
	for _, p := range h.host.Plugins.All(r.Context()) {
		if shown := describePlugin(p); name == p.Name || name == p.Name+":latest" || len(name) >= 12 && strings.HasPrefix(shown.ID, name) {
			return writeJSON(w, r, http.StatusOK, shown)
		}
	}
	return errs.NotFoundf("plugin %q not found", name)
}

// describePlugin describes a plugin in the format of those that Docker runs. It is enabled while it
// answers.
func describePlugin(p *plugins.Plugin) plugin.Plugin {
	addr := p.Addr()
	shown := plugin.Plugin{
		ID: fmt.Sprintf("%x", sha256.Sum256([]byte(p.Name+" "+addr))), Name: p.Name, Enabled: p.Err() == nil,
		Config: plugin.Config{
			Description: "at " + addr, Entrypoint: []string{}, Env: []plugin.Env{}, Mounts: []plugin.Mount{},
			Interface: plugin.Interface{ProtocolScheme: "moby.plugins.http/v1", Socket: addr, Types: []plugin.CapabilityID{}},
		},
		Settings: plugin.Settings{Args: []string{}, Devices: []plugin.Device{}, Env: []string{}, Mounts: []plugin.Mount{}},
	}
	if err := p.Err(); err != nil {
		shown.Config.Description = "does not answer: " + err.Error()
	}
	for _, kind := range p.Kinds() {
		shown.Config.Interface.Types = append(shown.Config.Interface.Types, plugin.CapabilityID{Prefix: "docker", Capability: strings.ToLower(kind), Version: "1.0"})
	}
	return shown
}

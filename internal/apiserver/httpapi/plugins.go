package httpapi

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
)

// pluginHandlers shows the plugins of this host: the managed ones, and those that run beside the daemon.
type pluginHandlers struct {
	host    *Host
	managed ManagedPlugins
}

func (h *pluginHandlers) routes() []route {
	return []route{
		{"GET /plugins", reads, listing, 0, h.list},
		{"GET /plugins/{name...}/json", reads, quick, 0, h.inspect},
	}
}

// unmanaged returns the plugins that run beside the daemon.
func (h *pluginHandlers) unmanaged(r *http.Request) (all []plugin.Plugin) {
	for _, p := range h.host.Plugins.All(r.Context()) {
		if p.Managed == nil {
			all = append(all, describePlugin(p))
		}
	}
	return all
}

func (h *pluginHandlers) list(w http.ResponseWriter, r *http.Request) error {
	f, err := knownFilters(r, filters.Plugins)
	if err != nil {
		return err
	}
	_, hasFilter := f["enabled"]
	enabled, err := boolFilter(f, "enabled", true)
	if err != nil {
		return err
	}
	list := plugin.ListResponse{}
	for _, shown := range slices.Concat(h.managed.List(), h.unmanaged(r)) {
		hasCapability := filters.Any(f, "capability", func(want string) bool {
			return slices.ContainsFunc(shown.Config.Interface.Types, func(t plugin.CapabilityID) bool { return t.Capability == want || t.String() == want })
		})
		if hasCapability && (!hasFilter || shown.Enabled == enabled) {
			list = append(list, shown)
		}
	}
	return writeJSON(w, r, http.StatusOK, list)
}

// inspect finds a plugin by name or id. `docker inspect` requests a plugin after all other kinds of
// objects.
func (h *pluginHandlers) inspect(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("name")
	if shown, err := h.managed.Inspect(name); err == nil {
		return writeJSON(w, r, http.StatusOK, shown)
	}
	for _, shown := range h.unmanaged(r) {
		if pluginclient.SameName(name, shown.Name) || len(name) >= 12 && strings.HasPrefix(shown.ID, name) { // 12: a short id
			return writeJSON(w, r, http.StatusOK, shown)
		}
	}
	return errs.NotFoundf("plugin %q not found", name)
}

// describePlugin describes a plugin in the format of those that Docker runs. It is enabled while it
// answers.
func describePlugin(p *pluginclient.Plugin) plugin.Plugin {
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

package httpapi

import (
	"context"
	"io"
	"net/http"
	"time"

	api "github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/plugin"
	"github.com/skep-dev/skep/internal/skepapi"
)

// ManagedPlugins installs and runs the plugins of this host. *plugin.Store implements it.
type ManagedPlugins interface {
	List() []api.Plugin
	Inspect(ref string) (api.Plugin, error)
	Privileges(ctx context.Context, remote string, auth *registry.AuthConfig) (api.Privileges, error)
	Resolve(ctx context.Context, from plugin.Source) (skepapi.PluginSource, error)
	Install(ctx context.Context, name string, from plugin.Source, progress image.Progress) error
	Upgrade(ctx context.Context, ref string, from plugin.Source, progress image.Progress) error
	Create(ctx context.Context, name string, archive io.Reader) error
	Push(ctx context.Context, ref string, auth *registry.AuthConfig, progress image.Progress) error
	Set(ctx context.Context, ref string, assignments []string) error
	Enable(ctx context.Context, ref string, timeout time.Duration) error
	Disable(ctx context.Context, ref string, force bool) error
	Remove(ctx context.Context, ref string, force bool) error
}

// managedPluginHandlers serves the changes to the plugins of this host.
type managedPluginHandlers struct{ plugins ManagedPlugins }

func (h *managedPluginHandlers) routes() []route {
	return []route{
		{"GET /plugins/privileges", reads, slow, 0, h.privileges},
		{"POST /plugins/pull", writes, streaming, spec, h.install},
		{"POST /plugins/create", writes, streaming, 0, h.create},
		{"POST /plugins/{name...}/upgrade", writes, streaming, spec, h.upgrade},
		{"POST /plugins/{name...}/push", writes, streaming, 0, h.push},
		{"POST /plugins/{name...}/set", writes, slow, spec, h.set},
		{"POST /plugins/{name...}/enable", writes, slow, 0, h.enable},
		{"POST /plugins/{name...}/disable", writes, slow, 0, h.disable},
		{"DELETE /plugins/{name...}", writes, slow, 0, h.remove},
	}
}

func (h *managedPluginHandlers) privileges(w http.ResponseWriter, r *http.Request) error {
	all, err := h.plugins.Privileges(r.Context(), r.URL.Query().Get("remote"), authHeader(r))
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, all)
}

// pluginSource reads what an installation or upgrade installs.
func pluginSource(r *http.Request) (plugin.Source, error) {
	from := plugin.Source{Remote: r.URL.Query().Get("remote"), Auth: authHeader(r)}
	err := readJSON(r, &from.Privileges)
	return from, err
}

func (h *managedPluginHandlers) install(w http.ResponseWriter, r *http.Request) error {
	from, err := pluginSource(r)
	if err != nil {
		return err
	}
	name, err := plugin.LocalName(r.URL.Query().Get("name"), from.Remote)
	if err != nil {
		return err
	}
	w.Header().Set("Docker-Plugin-Name", name) // the client then sets and enables it
	stream := &progressStream{w: w}
	return stream.finish(h.plugins.Install(r.Context(), name, from, stream.progress))
}

func (h *managedPluginHandlers) upgrade(w http.ResponseWriter, r *http.Request) error {
	from, err := pluginSource(r)
	if err != nil {
		return err
	}
	stream := &progressStream{w: w}
	return stream.finish(h.plugins.Upgrade(r.Context(), r.PathValue("name"), from, stream.progress))
}

func (h *managedPluginHandlers) create(w http.ResponseWriter, r *http.Request) error {
	return noContent(w, h.plugins.Create(r.Context(), r.URL.Query().Get("name"), r.Body))
}

func (h *managedPluginHandlers) push(w http.ResponseWriter, r *http.Request) error {
	stream := &progressStream{w: w}
	return stream.finish(h.plugins.Push(withoutNodeRights(r), r.PathValue("name"), authHeader(r), stream.progress))
}

func (h *managedPluginHandlers) set(w http.ResponseWriter, r *http.Request) error {
	var assignments []string
	if err := readJSON(r, &assignments); err != nil {
		return err
	}
	return noContent(w, h.plugins.Set(r.Context(), r.PathValue("name"), assignments))
}

// maxEnableTimeout limits the seconds for which a plugin may start.
const maxEnableTimeout = 3600

func (h *managedPluginHandlers) enable(_ http.ResponseWriter, r *http.Request) error {
	seconds, err := intParam(r.URL.Query(), "timeout")
	switch {
	case err != nil:
		return err
	case seconds == nil:
		seconds = new(0)
	case *seconds < 0 || *seconds > maxEnableTimeout:
		return errs.Invalidf("the timeout is from 0 to %d seconds", maxEnableTimeout)
	}
	return h.plugins.Enable(r.Context(), r.PathValue("name"), time.Duration(*seconds)*time.Second)
}

func (h *managedPluginHandlers) disable(_ http.ResponseWriter, r *http.Request) error {
	return h.plugins.Disable(r.Context(), r.PathValue("name"), boolParam(r.URL.Query(), "force"))
}

func (h *managedPluginHandlers) remove(_ http.ResponseWriter, r *http.Request) error {
	return h.plugins.Remove(r.Context(), r.PathValue("name"), boolParam(r.URL.Query(), "force"))
}

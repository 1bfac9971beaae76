package httpapi

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/node/plugin"
	"github.com/skep-dev/skep/internal/skepapi"
)

// SwarmPlugins has the managed plugins of all nodes. Its methods return an error if this node is not a manager.
type SwarmPlugins interface {
	States(ctx context.Context) ([]skepapi.PluginState, error)
	// Change calls resolve for what an installation or upgrade installs.
	Change(ctx context.Context, c skepapi.PluginChange, resolve func() (skepapi.PluginSource, error)) (skepapi.PluginRevision, error)
}

// swarmPluginHandlers serves the plugins of all nodes.
type swarmPluginHandlers struct {
	swarm SwarmPlugins
	local ManagedPlugins
}

func (h *swarmPluginHandlers) routes() []route {
	return []route{
		{"GET /skep/plugins", reads, slow, 0, h.list},
		{"POST /skep/plugins", writes, slow, spec, h.change},
	}
}

func (h *swarmPluginHandlers) list(w http.ResponseWriter, r *http.Request) error {
	states, err := h.swarm.States(r.Context())
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, orEmpty(states))
}

func (h *swarmPluginHandlers) change(w http.ResponseWriter, r *http.Request) (err error) {
	var c skepapi.PluginChange
	if err := readJSON(r, &c); err != nil {
		return err
	}
	if err := c.Validate(); err != nil {
		return err
	}
	if c.Name, err = plugin.LocalName(c.Name, c.Remote); err != nil {
		return err
	}
	revision, err := h.swarm.Change(r.Context(), c, func() (source skepapi.PluginSource, err error) {
		if c.Remote == "" {
			return source, nil
		}
		source, err = h.local.Resolve(r.Context(), plugin.Source{Remote: c.Remote, Auth: authHeader(r), Privileges: c.Privileges})
		if c.WithRegistryAuth && authHeader(r) != nil {
			source.RegistryAuth = r.Header.Get(registry.AuthHeader)
		}
		return source, err
	})
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, revision)
}

// Package plugins answers the calls about the plugins that all nodes have. Package dispatch sends them to the nodes,
// which install them.
package plugins

import (
	"cmp"
	"context"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// API implements the calls on one manager. An exported method asks the leader if necessary, and an unexported one does
// the work there.
type API struct{ calls *calls.Table }

// New adds the calls to the table of a manager.
func New(t *calls.Table) *API {
	return calls.Add(t, func(t *calls.Table) *API {
		a := &API{t}
		calls.Register(t, "plugins", calls.Reads, a.plugins)
		calls.Register(t, "plugin.change", calls.Writes, a.change)
		return a
	})
}

// Plugins returns the swarm's plugins, including the removed ones, without their settings and credentials.
func (a *API) Plugins(ctx context.Context) ([]cluster.WantedPlugin, error) {
	return calls.Ask(ctx, a.calls, "plugins", struct{}{}, a.plugins)
}

func (a *API) plugins(context.Context, struct{}) (all []cluster.WantedPlugin, _ error) {
	for _, p := range store.Plugins.List(a.calls.Store.View()) {
		all = append(all, cluster.WantedPlugin{Name: p.Name, Revision: p.Revision, Remote: p.Remote, Removed: p.Removed})
	}
	return all, nil
}

type changeRequest struct {
	Change skepapi.PluginChange
	Source skepapi.PluginSource
}

// Change writes a new revision of a plugin. source is for an installation or upgrade.
func (a *API) Change(ctx context.Context, c skepapi.PluginChange, source skepapi.PluginSource) (skepapi.PluginRevision, error) {
	return calls.Ask(ctx, a.calls, "plugin.change", changeRequest{c, source}, a.change)
}

func (a *API) change(ctx context.Context, req changeRequest) (result skepapi.PluginRevision, err error) {
	result = skepapi.PluginRevision{Name: req.Change.Name, Revision: ident.New()}
	err = a.calls.Edit(ctx, func(v store.View) (changes []store.Change, err error) {
		old := store.Plugins.Named(v, result.Name)
		p := &cluster.Plugin{ID: ident.New()}
		if result.Warnings, err = revise(p, old, req.Change, req.Source); err != nil {
			return nil, err
		}
		if p.Revision = result.Revision; old != nil {
			p.ID, p.Meta = old.ID, old.Meta
			return []store.Change{store.Plugins.Update(p)}, nil
		}
		changes, err = makeRoom(v)
		return append(changes, store.Plugins.Create(p)), err
	})
	return result, err
}

// makeRoom forgets the plugin that was removed first, if the swarm has as many as it can.
func makeRoom(v store.View) ([]store.Change, error) {
	all := store.Plugins.List(v)
	if len(all) < cluster.MaxPlugins {
		return nil, nil
	}
	removed := slices.DeleteFunc(slices.Clone(all), func(p *cluster.Plugin) bool { return !p.Removed })
	if len(removed) == 0 {
		return nil, errs.Conflictf("a swarm can have %d plugins", cluster.MaxPlugins)
	}
	first := slices.MinFunc(removed, func(a, b *cluster.Plugin) int { return cmp.Compare(a.Version, b.Version) })
	return []store.Change{store.Plugins.Delete(first)}, nil
}

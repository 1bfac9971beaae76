package swarmapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/plugins"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// Limits of the questions to nodes about their plugins.
const (
	pluginsTime     = 5 * time.Second
	maxPluginsAsked = 64 // at the same time
)

// swarmPlugins implements httpapi.SwarmPlugins while node is a manager.
type swarmPlugins struct{ node *membership.Node }

func (s swarmPlugins) calls() (*plugins.API, error) {
	if _, err := awaitManager(s.node); err != nil {
		return nil, err
	}
	return membership.Plugins(s.node)
}

// Change changes a plugin on all nodes. It calls resolve only on a manager.
func (s swarmPlugins) Change(ctx context.Context, c skepapi.PluginChange, resolve func() (skepapi.PluginSource, error)) (skepapi.PluginRevision, error) {
	calls, err := s.calls()
	if err != nil {
		return skepapi.PluginRevision{}, err
	}
	source, err := resolve()
	if err != nil {
		return skepapi.PluginRevision{}, err
	}
	return calls.Change(ctx, c, source)
}

// States returns the state of each plugin on each node, sorted by plugin and host name.
func (s swarmPlugins) States(ctx context.Context) ([]skepapi.PluginState, error) {
	calls, err := s.calls()
	if err != nil {
		return nil, err
	}
	wanted, err := calls.Plugins(ctx)
	if err != nil {
		return nil, err
	}
	c, err := awaitManager(s.node)
	if err != nil {
		return nil, err
	}
	nodes := c.Store.View().Nodes()
	byNode := make([][]skepapi.PluginState, len(nodes))
	var group errgroup.Group
	group.SetLimit(maxPluginsAsked)
	for i, n := range nodes {
		group.Go(func() error {
			reported, err := s.ask(ctx, n)
			byNode[i] = statesOn(n, wanted, reported, err)
			return nil
		})
	}
	_ = group.Wait() // no goroutine returns an error
	all := slices.Concat(byNode...)
	slices.SortStableFunc(all, func(a, b skepapi.PluginState) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Hostname, b.Hostname))
	})
	return all, nil
}

// ask returns the states that a node reports. For a node that is down it returns none and no error; see statesOn.
func (s swarmPlugins) ask(ctx context.Context, n *cluster.Node) (states []skepapi.PluginState, err error) {
	if n.Down() {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, pluginsTime)
	defer cancel()
	raw, err := opener(s).Ask(ctx, n.ID, nodeapi.KindPlugins, struct{}{})
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(raw, &states)
	return states[:min(len(states), 2*cluster.MaxPlugins)], err
}

// statesOn returns the states that a node has reported, with an entry added for each wanted plugin that it has not
// mentioned. err is the error of asking the node.
func statesOn(n *cluster.Node, wanted []cluster.WantedPlugin, states []skepapi.PluginState, err error) []skepapi.PluginState {
	for _, w := range wanted {
		i := slices.IndexFunc(states, func(s skepapi.PluginState) bool { return s.Name == w.Name })
		if i < 0 {
			i, states = len(states), append(states, skepapi.PluginState{Name: w.Name})
		}
		s := &states[i]
		switch {
		case n.Down():
			s.State = skepapi.PluginNodeDown
		case err != nil:
			s.State, s.Err = skepapi.PluginUnknown, fmt.Sprintf("%.300s", err)
		case s.Revision != w.Revision:
			s.State, s.Err = skepapi.PluginPending, ""
		}
		s.Revision, s.Removing = w.Revision, w.Removed
	}
	for i := range states {
		states[i].NodeID, states[i].Hostname = n.ID, n.Hostname()
	}
	return states
}

package store

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// DatabaseOn is a database in the layer of a container, with its node.
type DatabaseOn struct {
	cluster.LayerDatabase
	Node *cluster.Node
}

// LayerDatabases returns the databases in containers that are neither released nor given up by a label or a purge.
func LayerDatabases(v View) (all []DatabaseOn) {
	for _, n := range v.Nodes() {
		for _, d := range n.Databases {
			if !d.Released && (d.Volume != "" || !GivenUp(v, d)) {
				all = append(all, DatabaseOn{d, n})
			}
		}
	}

	return all
}

// GivenUp reports whether the service of a database keeps no data, or its stack is being removed with its volumes.
func GivenUp(v View, d cluster.LayerDatabase) bool {
	if s := v.ServiceByName(d.Service); s != nil && s.Options().KeepData != nil && !*s.Options().KeepData {
		return true
	}

	stack := Stacks.Get(v, d.Stack)
	return d.Stack != "" && (stack == nil || stack.Removing)
}

// EditLayerDatabases returns the writes of the nodes for which edit changes a database.
func EditLayerDatabases(v View, edit func(*cluster.LayerDatabase)) (changes []Change) {
	for _, n := range v.Nodes() {
		edited := slices.Clone(n.Databases)
		for i := range edited {
			edit(&edited[i])
		}

		if !slices.Equal(edited, n.Databases) {
			next := *n
			next.Databases = edited
			changes = append(changes, Nodes.Update(&next))
		}
	}

	return changes
}

package store

import "github.com/skep-dev/skep/internal/cluster"

// Plugins is the row of the table of nouns for managed plugins. Each node has its own events about them.
var Plugins = &Noun[cluster.Plugin]{
	Kind: KindPlugin, Name: "plugin", Taken: "plugin %s already exists",
	Head:      func(o *cluster.Plugin) Head { return Head{o.ID, o.Name, &o.Meta} },
	Summarize: func(_ *cluster.Plugin, t *Summary) { t.Gone = true },
}

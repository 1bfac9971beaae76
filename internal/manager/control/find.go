package control

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// find returns the object with the id, the name or the unique prefix of an id in ref, in this
// order.
func find[T any](noun, ref string, all []*T, id func(*T) string, name func(*T) string) (*T, error) {
	var byName, byPrefix []*T
	for _, o := range all {
		switch {
		case ref == "":
		case id(o) == ref:
			return o, nil
		case name(o) == ref:
			byName = append(byName, o)
		case strings.HasPrefix(id(o), ref):
			byPrefix = append(byPrefix, o)
		}
	}
	found := byName
	if len(found) == 0 {
		found = byPrefix
	}
	switch len(found) {
	case 0:
		return nil, errs.NotFoundf("%s %s not found", noun, ref)
	case 1:
		return found[0], nil
	}
	return nil, fmt.Errorf("%s %s is ambiguous (%d matches found)", noun, ref, len(found))
}

func findNode(v store.View, ref string) (*cluster.Node, error) {
	if n := v.Node(ref); n != nil {
		return n, nil
	}
	return find("node", ref, v.Nodes(), func(n *cluster.Node) string { return n.ID }, nodeName(ref))
}

// nodeName returns the name of a node for comparison with ref: its name or its hostname.
func nodeName(ref string) func(*cluster.Node) string {
	return func(n *cluster.Node) string {
		if n.Spec != nil && n.Spec.Name == ref {
			return ref
		}
		return hostname(n)
	}
}

func hostname(n *cluster.Node) string {
	if n.Description == nil {
		return ""
	}
	return n.Description.Hostname
}

// findNoun is find for the kinds of objects that the store can look up by name.
func findNoun[T any](v store.View, n *store.Noun[T], ref string) (*T, error) {
	if o := n.Get(v, ref); o != nil {
		return o, nil
	}
	if o := n.Named(v, ref); o != nil {
		return o, nil
	}
	return find(n.Name, ref, n.List(v), func(o *T) string { return n.Head(o).ID }, func(o *T) string { return n.Head(o).Name })
}

func findService(v store.View, ref string) (*cluster.Service, error) {
	return findNoun(v, store.Services, ref)
}

func findTask(v store.View, ref string) (*cluster.Task, error) {
	if t := v.Task(ref); t != nil {
		return t, nil
	}
	return find("task", ref, v.Tasks(), func(t *cluster.Task) string { return t.ID },
		func(t *cluster.Task) string { return taskName(v, t) })
}

func taskName(v store.View, t *cluster.Task) string {
	s := v.Service(t.ServiceID)
	if s == nil {
		return ""
	}
	return t.Name(s.Spec.Name)
}

func findNetwork(v store.View, ref string) (*cluster.Network, error) {
	var all []*cluster.Network
	for _, n := range v.Networks() {
		if !n.PendingDelete {
			all = append(all, n)
		}
	}
	return find("network", ref, all, func(n *cluster.Network) string { return n.ID },
		func(n *cluster.Network) string { return n.Spec.Name })
}

package writer

import (
	"bytes"
	"cmp"
	"errors"
	"reflect"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/errs"
)

// Patch returns a Compose file in which the fields of one service that differ between two specs have the values of the
// second. Comments, variables and all other fields stay. The service no longer shares YAML anchors with others.
func Patch(file, service string, from, to swarm.ServiceSpec) (string, error) {
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(file), &doc); err != nil {
		return "", err
	}
	var target *yaml.Node
	if len(doc.Content) == 1 {
		target = child(child(doc.Content[0], "services"), service)
	}
	if target == nil {
		return "", errs.NotFoundf("the file has no service %s", service)
	}
	if err := detach(&doc, target); err != nil {
		return "", err
	}
	w := &writer{declared: map[string][]declaration{}, variables: map[string]string{}}
	before, after := w.service(service, from), w.service(service, to)
	patch(target, before, after)
	for short, long := range map[string]string{"mem_limit": "memory", "cpus": "cpus"} { // Compose's other names of limits
		if path := []string{"deploy", "resources", "limits", long}; before.at(path...) != after.at(path...) {
			setChild(target, short, nil)
		}
	}
	var out bytes.Buffer
	enc := yaml.NewEncoder(&out)
	enc.SetIndent(2)
	err := errors.Join(enc.Encode(&doc), enc.Close())
	return out.String(), err
}

// at returns the value at a path of keys, or nil.
func (m mapping) at(path ...string) any {
	i := slices.IndexFunc(m, func(f field) bool { return f.key == path[0] })
	if i < 0 {
		return nil
	} else if len(path) == 1 {
		return m[i].value
	}
	inner, _ := m[i].value.(mapping)
	return inner.at(path[1:]...)
}

// patch applies the differences between two mappings to n.
func patch(n *yaml.Node, from, to mapping) {
	added := slices.DeleteFunc(slices.Clone(to), func(f field) bool { return from.at(f.key) != nil })
	for _, f := range slices.Concat(from, added) {
		before, after := from.at(f.key), to.at(f.key)
		innerBefore, wasMapping := before.(mapping)
		innerAfter, isMapping := after.(mapping)
		switch {
		case reflect.DeepEqual(before, after):
		case isMapping || wasMapping && after == nil:
			inner := child(n, f.key)
			if inner == nil || inner.Kind == yaml.ScalarNode {
				inner = &yaml.Node{Kind: yaml.MappingNode}
			}
			if patch(inner, innerBefore, innerAfter); len(inner.Content) == 0 {
				inner = nil
			}
			setChild(n, f.key, inner)
		case after == nil:
			setChild(n, f.key, nil)
		default:
			setChild(n, f.key, node(after))
		}
	}
}

// child returns the value of a key in a mapping, or nil. n may be nil.
func child(n *yaml.Node, key string) *yaml.Node {
	for i := 0; n != nil && n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return n.Content[i+1]
		}
	}
	return nil
}

// setChild sets a key in a mapping or in a list of KEY=VALUE. If value is nil, it removes the key.
func setChild(n *yaml.Node, key string, value *yaml.Node) {
	width, entry := 2, []*yaml.Node{text(key), value}
	if n.Kind == yaml.SequenceNode {
		width = 1
	}
	if value == nil {
		entry = nil
	} else if width == 1 {
		entry = []*yaml.Node{text(escape(key) + "=" + value.Value)}
	}
	for i := 0; i < len(n.Content); i += width {
		if name, _, _ := strings.Cut(n.Content[i].Value, "="); name == key {
			for j, e := range entry {
				e.HeadComment, e.LineComment = n.Content[i+j].HeadComment, n.Content[i+j].LineComment
			}
			n.Content = slices.Replace(n.Content, i, i+width, entry...)
			return
		}
	}
	n.Content = append(n.Content, entry...)
}

const (
	mergeTag    = "!!merge"
	maxExpanded = 1 << 20 // bytes that detach may copy
	nodeSize    = 16      // what a node counts besides its text
)

// detach replaces the aliases in target, and those to its anchors, with copies. A change of target then affects nothing else.
func detach(doc, target *yaml.Node) error {
	budget, inside := maxExpanded, map[*yaml.Node]bool{}
	walk(target, func(n *yaml.Node) { inside[n] = true })
	walk(doc, func(n *yaml.Node) {
		if n == target || inside[n.Alias] {
			*n = *expanded(n, &budget)
		}
	})
	if budget < 0 {
		return errs.Invalidf("the service is too large without its YAML aliases")
	}
	walk(doc, func(n *yaml.Node) {
		if n.Tag == mergeTag { // the encoder would print the tag
			n.Tag = ""
		}
		for _, c := range n.Content {
			if n.Style == yaml.FlowStyle && c.Tag == "!!null" { // the encoder would print an empty one as ''
				c.Value = "null"
			}
		}
	})
	return nil
}

// walk calls visit for a node and all below it. It does not follow aliases.
func walk(n *yaml.Node, visit func(*yaml.Node)) {
	visit(n)
	for _, c := range n.Content {
		walk(c, visit)
	}
}

// expanded returns a copy of n without anchors, aliases and merge keys. It is incomplete if budget becomes negative.
func expanded(n *yaml.Node, budget *int) *yaml.Node {
	n = cmp.Or(n.Alias, n)
	out := *n
	out.Anchor, out.Content = "", nil
	if *budget -= nodeSize + len(n.Value) + len(n.HeadComment) + len(n.LineComment) + len(n.FootComment); *budget < 0 {
		return &out
	}
	for _, c := range n.Content {
		if out.Content = append(out.Content, expanded(c, budget)); *budget < 0 {
			return &yaml.Node{}
		}
	}
	if merged := child(&out, "<<"); merged != nil {
		setChild(&out, "<<", nil)
		sources := []*yaml.Node{merged}
		if merged.Kind == yaml.SequenceNode {
			sources = merged.Content
		}
		for _, source := range sources {
			for pair := range slices.Chunk(source.Content, 2) {
				if len(pair) == 2 && child(&out, pair[0].Value) == nil {
					out.Content = append(out.Content, pair...)
				}
			}
		}
	}
	return &out
}

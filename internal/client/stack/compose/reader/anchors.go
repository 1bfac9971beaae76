package reader

import (
	"bytes"

	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/errs"
)

// checkAnchors refuses an anchor that contains itself. compose-go takes most of a minute to notice one in a merge key.
func checkAnchors(text []byte) error {
	if !bytes.Contains(text, []byte("&")) {
		return nil
	}
	for documents := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc yaml.Node
		if documents.Decode(&doc) != nil { // the end, or invalid YAML, which compose-go reports
			return nil
		}
		if alias := findCycle(&doc, map[*yaml.Node]bool{}); alias != nil {
			return errs.Invalidf("line %d: the anchor %.64q contains itself", alias.Line, alias.Value)
		}
	}
}

// findCycle returns an alias below n that refers to one of its parents, or nil.
func findCycle(n *yaml.Node, parents map[*yaml.Node]bool) *yaml.Node {
	if n.Kind == yaml.AliasNode && parents[n.Alias] {
		return n
	}
	parents[n] = true
	defer delete(parents, n)
	for _, child := range n.Content {
		if alias := findCycle(child, parents); alias != nil {
			return alias
		}
	}
	return nil
}

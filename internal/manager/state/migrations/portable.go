package migrations

import (
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/references"
)

// fileWithReferences returns the resolved file of a content with ${NAME} in place of the stored values to which its stack
// refers. The dashboard deploys this file, which must not bring a former value back.
func fileWithReferences(file string, stack *compose.Stack, running cluster.BoundValues) string {
	var document yaml.Node
	if !isResolved(file) || yaml.Unmarshal([]byte(file), &document) != nil || len(document.Content) == 0 {
		return file
	}

	changed := false
	for _, s := range stack.Services {
		service := child(document.Content[0], "services", s.Name)
		if service == nil || service.Kind != yaml.MappingNode {
			continue
		}

		for at, template := range references.Texts(s.Spec) {
			text := portableText(template, running.AllVariables())
			if node := nodeAt(service, at); node != nil && references.Has(text) {
				node.Value = references.Display(strings.ReplaceAll(text, "$", "$$"))
				node.Tag, node.Style, changed = "!!str", yaml.DoubleQuotedStyle, true
			}
		}

		if s.AllVariables {
			inherit(service, &s, running.Variables)
			changed = true
		}
	}

	var out strings.Builder
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	if !changed || encoder.Encode(&document) != nil || encoder.Close() != nil {
		return file
	}

	return out.String()
}

// portableText returns a template with only the references to stored variables.
func portableText(template string, stored map[string]string) string {
	return references.Replace(template, func(r references.Reference) string {
		if stored[r.Name] == "" {
			return r.Default
		}
		return r.String()
	})
}

// inherit replaces the stored variables in the environment of a service with the env file .env, as the Compose library
// writes it.
func inherit(service *yaml.Node, s *compose.Service, variables map[string]string) {
	if environment := child(service, "environment"); environment != nil {
		for name := range variables {
			if revision.Inherits(s, name) {
				removeKey(environment, name)
			}
		}
		if len(environment.Content) == 0 {
			removeKey(service, "environment")
		}
	}

	var field yaml.Node
	_ = yaml.Unmarshal([]byte("env_file:\n  - path: .env\n    required: false"), &field) // it is valid

	at := 0
	for at < len(service.Content) && service.Content[at].Value <= "environment" {
		at += 2
	}
	service.Content = slices.Insert(service.Content, at, field.Content[0].Content...)
}

// nodeAt returns the scalar in a place of a service, or nil.
func nodeAt(service *yaml.Node, at references.Place) *yaml.Node {
	node := child(service, append(strings.Split(at.Field, "."), at.Key)...)
	if node == nil || node.Kind != yaml.ScalarNode {
		return nil
	}

	return node
}

// child returns the node to which some keys and indexes lead, or nil.
func child(node *yaml.Node, path ...string) *yaml.Node {
	for _, key := range path {
		at := indexOfKey(node, key)
		if index, err := strconv.Atoi(key); err == nil && node.Kind == yaml.SequenceNode {
			at = index
		} else if at >= 0 {
			at++
		}

		if at < 0 || at >= len(node.Content) {
			return nil
		}
		node = node.Content[at]
	}

	return node
}

// indexOfKey returns the index of a key in the content of a mapping, or -1.
func indexOfKey(node *yaml.Node, key string) int {
	for i := 0; i < len(node.Content) && node.Kind == yaml.MappingNode; i += 2 {
		if node.Content[i].Value == key {
			return i
		}
	}

	return -1
}

func removeKey(node *yaml.Node, key string) {
	if at := indexOfKey(node, key); at >= 0 {
		node.Content = slices.Delete(node.Content, at, at+2)
	}
}

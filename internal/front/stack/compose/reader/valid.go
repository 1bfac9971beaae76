package reader

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strings"

	"github.com/compose-spec/compose-go/v2/interpolation"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v4"
)

// compose-go compiles the JSON schema of the whole Compose specification when it first validates a file.
// That takes more CPU time than the rest of a stack command. validates compiles only what a file uses.

// validates reports whether a single Compose file conforms to the JSON schema, so that compose-go need not
// validate it. If it returns false, the file may still be valid: compose-go decides, and reports the error.
func validates(d types.ConfigDetails) bool {
	if len(d.ConfigFiles) != 1 || bytes.Contains(d.ConfigFiles[0].Content, []byte("!reset")) {
		return false
	}
	var file map[string]any
	documents := yaml.NewDecoder(bytes.NewReader(d.ConfigFiles[0].Content))
	if documents.Decode(&file) != nil || !errors.Is(documents.Decode(new(any)), io.EOF) {
		return false
	}
	options := *loader.ToOptions(&d, nil).Interpolate
	options.Substitute = (&budget{maxExpanded}).substitute
	file, err := interpolation.Interpolate(file, options)
	if err != nil {
		return false
	}
	text, err := json.Marshal(file) // the schema library knows only the types of JSON
	if err != nil {
		return false
	}
	value, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		return false
	}
	keys := map[string]bool{}
	collectKeys(value, keys)
	for _, key := range []string{"include", "extends", "develop", "x-develop"} {
		if keys[key] {
			return false // compose-go changes the file before it validates it
		}
	}
	compiled, err := schemaFor(keys)
	return err == nil && compiled.Validate(value) == nil
}

// collectKeys adds the keys of all mappings in v.
func collectKeys(v any, keys map[string]bool) {
	switch v := v.(type) {
	case map[string]any:
		for key, child := range v {
			keys[key] = true
			collectKeys(child, keys)
		}
	case []any:
		for _, child := range v {
			collectKeys(child, keys)
		}
	}
}

// schemaFor compiles the schema of Compose files for files that have only the given keys.
func schemaFor(keys map[string]bool) (*jsonschema.Schema, error) {
	whole, err := jsonschema.UnmarshalJSON(strings.NewReader(schema.Schema))
	if err != nil {
		return nil, err
	}
	root, _ := whole.(map[string]any)
	definitions, _ := root["$defs"].(map[string]any)
	part := schemaPart{keys: keys, from: definitions, definitions: map[string]any{}}
	reduced := part.mapping(root)
	reduced["$defs"] = part.definitions
	compiler := jsonschema.NewCompiler()
	if err := compiler.AddResource("compose-spec.json", reduced); err != nil {
		return nil, err
	}
	return compiler.Compile("compose-spec.json")
}

// schemaPart copies a schema. Properties that are not in keys accept any value in the copy, and it has
// only the definitions that it refers to.
type schemaPart struct {
	keys        map[string]bool
	from        map[string]any // all definitions
	definitions map[string]any // those of the copy
}

func (p schemaPart) copy(node any) any {
	switch node := node.(type) {
	case map[string]any:
		return p.mapping(node)
	case []any:
		all := make([]any, len(node))
		for i, child := range node {
			all[i] = p.copy(child)
		}
		return all
	}
	return node
}

// mapping copies one object of the schema, and adds the definitions that it refers to to p.definitions.
func (p schemaPart) mapping(node map[string]any) map[string]any {
	out := make(map[string]any, len(node))
	for keyword, v := range node {
		switch keyword {
		case "description", "$defs":
		case "properties", "patternProperties":
			named, _ := v.(map[string]any)
			properties := make(map[string]any, len(named))
			for name, child := range named {
				properties[name] = true
				if keyword == "patternProperties" || p.keys[name] {
					properties[name] = p.copy(child)
				}
			}
			out[keyword] = properties
		case "$ref":
			out[keyword] = v
			to, _ := v.(string)
			name := strings.TrimPrefix(to, "#/$defs/")
			if definition, ok := p.from[name]; ok && p.definitions[name] == nil {
				p.definitions[name] = true // a placeholder, which ends the recursion if the definition refers to itself
				p.definitions[name] = p.copy(definition)
			}
		default:
			out[keyword] = p.copy(v)
		}
	}
	return out
}

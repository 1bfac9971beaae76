package reader

import (
	"bytes"
	"cmp"
	"maps"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"
)

// YAML returns the project as one Compose file. It omits names that were derived from the stack's
// name.
func (p *Project) YAML() ([]byte, error) {
	out := *p.project
	out.Name = ""
	out.Networks, out.Volumes = maps.Clone(out.Networks), maps.Clone(out.Volumes)
	out.Secrets, out.Configs = maps.Clone(out.Secrets), maps.Clone(out.Configs)
	for k, v := range out.Networks {
		v.Name = p.ownName("networks", k, v.Name)
		out.Networks[k] = v
	}
	for k, v := range out.Volumes {
		v.Name = p.ownName("volumes", k, v.Name)
		out.Volumes[k] = v
	}
	for k, v := range out.Secrets {
		v.Name = p.ownName("secrets", k, v.Name)
		out.Secrets[k] = v
	}
	for k, v := range out.Configs {
		v.Name = p.ownName("configs", k, v.Name)
		out.Configs[k] = v
	}
	written, err := out.MarshalYAML()
	if err != nil || p.literal {
		return written, err
	}
	return escaped(written)
}

// Portable implements compose.Files.
func (p *Project) Portable(stack string, names, images map[string]string) ([]byte, error) {
	out, project := *p, *p.project
	out.project, out.named = &project, maps.Clone(p.named)
	project.Services = maps.Clone(project.Services)
	for name, s := range project.Services {
		s.Profiles, s.Build, s.Image = nil, nil, cmp.Or(images[name], s.Image) // its profiles were active
		project.Services[name] = s
	}
	c := converter{Project: p, stack: stack}
	project.Secrets, project.Configs = c.swarmSecrets(), maps.Clone(project.Configs)
	external := func(kind, key, name string) types.FileObjectConfig {
		out.named[kind+"."+key] = true
		return types.FileObjectConfig{External: true, Name: names[c.name(kind, key, name, false)]}
	}
	for key, s := range project.Secrets {
		if !s.External {
			project.Secrets[key] = types.SecretConfig(external("secrets", key, s.Name))
		}
	}
	for key, o := range project.Configs {
		if o.External || o.File == "" && o.Environment == "" {
			continue
		}
		data, err := p.content(types.FileObjectConfig(o), maxConfig)
		if err != nil {
			return nil, err
		}
		if utf8.Valid(data) {
			o.File, o.Environment, o.Content = "", "", string(data)
			project.Configs[key] = o
			continue
		}
		project.Configs[key] = types.ConfigObjConfig(external("configs", key, o.Name))
	}
	return out.YAML()
}

// escaped replaces each $ in values with $$, so that no variables are replaced when the file is
// read again.
func escaped(text []byte) ([]byte, error) {
	if !bytes.Contains(text, []byte("$")) {
		return text, nil
	}
	var doc yaml.Node
	if err := yaml.Unmarshal(text, &doc); err != nil {
		return nil, err
	}
	escapeValues(&doc)
	var out bytes.Buffer
	enc := yaml.NewEncoder(&out)
	enc.SetIndent(2)
	if err := enc.Encode(&doc); err != nil {
		return nil, err
	}
	return out.Bytes(), enc.Close()
}

// escapeValues replaces $ with $$ in all values below a node, but not in keys, where variables are
// not replaced.
func escapeValues(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode {
		n.Value = strings.ReplaceAll(n.Value, "$", "$$")
	}
	for i, child := range n.Content {
		if n.Kind != yaml.MappingNode || i%2 == 1 {
			escapeValues(child)
		}
	}
}

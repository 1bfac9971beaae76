package reader

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/mount"
	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/references"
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
func (p *Project) Portable(deployed *compose.Stack, names map[string]string) ([]byte, error) {
	out, project := *p, *p.project
	out.project, out.named = &project, maps.Clone(p.named)
	project.Services, project.Volumes = maps.Clone(project.Services), types.Volumes{}
	maps.Copy(project.Volumes, p.project.Volumes)
	if settings := maps.Clone(model(project.Extensions).section(compose.Extension)); settings["paths"] != nil {
		delete(settings, "paths")
		project.Extensions = maps.Clone(project.Extensions)
		project.Extensions[compose.Extension] = settings
	}
	for name, s := range project.Services {
		s.Profiles, s.Build = nil, nil // its profiles were active
		project.Services[name] = withStoredReferences(s, p)
	}
	for _, d := range deployed.Services {
		s, c := project.Services[d.Name], d.Spec.TaskTemplate.ContainerSpec
		if s.Volumes = out.withMounts(s.Volumes, c.Mounts); d.Built {
			s.Image = c.Image
		}
		for key, value := range c.Labels {
			if strings.HasPrefix(key, cluster.LabelCopy) {
				s.Labels = maps.Clone(s.Labels).Add(key, value)
			}
		}
		s.Configs = slices.Clone(s.Configs)
		for i, ref := range s.Configs {
			s.Configs[i].Mode = configMode(p, ref)
		}
		project.Services[d.Name] = s
	}
	c := converter{Project: p, stack: deployed.Name}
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
		if err != nil && c.uses("config", key) {
			return nil, err
		}
		if err == nil && utf8.Valid(data) {
			o.File, o.Environment, o.Content = "", "", string(data)
			project.Configs[key] = o
			continue
		}
		project.Configs[key] = types.ConfigObjConfig(external("configs", key, o.Name))
	}
	return out.YAML()
}

// withMounts returns the volumes of a service with the mounts that its paths have become, and declares the volumes
// among those.
func (p *Project) withMounts(written []types.ServiceVolumeConfig, mounts []mount.Mount) []types.ServiceVolumeConfig {
	out := slices.Clone(written)
	for _, m := range mounts {
		at := slices.IndexFunc(out, func(v types.ServiceVolumeConfig) bool { return v.Target == m.Target })
		switch {
		case at < 0 && m.Type != mount.TypeTmpfs: // a path inside another one
			at, out = len(out), append(out, types.ServiceVolumeConfig{})
		case at < 0 || out[at].Type != types.VolumeTypeBind:
			continue
		case m.Type == mount.TypeBind:
			out[at].Source = m.Source
			continue
		}
		out[at] = types.ServiceVolumeConfig{Type: string(m.Type), Source: m.Source, Target: m.Target, ReadOnly: m.ReadOnly}
		if o := m.ImageOptions; o != nil {
			out[at].Image = &types.ServiceVolumeImage{SubPath: o.Subpath}
		}
		if o := m.VolumeOptions; o != nil {
			out[at].Volume = &types.ServiceVolumeVolume{Labels: o.Labels, NoCopy: o.NoCopy, Subpath: o.Subpath}
			p.project.Volumes[m.Source], p.named["volumes."+m.Source] = types.VolumeConfig{Name: m.Source}, true
		}
	}
	return out
}

// escaped replaces each $ in values with $$, so that no variables are replaced when the file is
// read again.
func escaped(text []byte) ([]byte, error) {
	if !bytes.ContainsAny(text, `$\`) { // YAML escapes the separators of references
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
// not replaced. References become variables again.
func escapeValues(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode {
		n.Value = references.Display(strings.ReplaceAll(n.Value, "$", "$$"))
	}
	for i, child := range n.Content {
		if n.Kind != yaml.MappingNode || i%2 == 1 {
			escapeValues(child)
		}
	}
}

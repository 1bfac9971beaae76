// Package writer converts services to a Compose file that both package reader and Docker 20.10 accept. It skips what
// such a file cannot say; the caller finds that by reading the file again. It never talks to a daemon.
package writer

import (
	"bytes"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"go.yaml.in/yaml/v3"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// version is the newest version of the format that Docker 20.10 reads.
const version = "3.9"

// Stack has the services to write, and the objects that belong to their stack. All other objects are external.
type Stack struct {
	Name         string
	Services     []swarm.ServiceSpec // each has a container, and the stack's prefix in its name
	Networks     []network.Summary
	Configs      []swarm.ConfigSpec
	NetworkNames map[string]string // of all networks, by id

	// Automatic reports whether the swarm would choose a subnet like this one by itself.
	Automatic func(netip.Prefix) bool
	// ConfigDir is the directory for the content of configs. If it is empty, the file has the content.
	ConfigDir string
}

// File is a Compose file.
type File struct {
	Text    []byte
	Notes   []string          // what the user must know or do before a deploy
	Configs map[string][]byte // the files that it expects in ConfigDir, by name
	Hidden  []string          // the variables that it has for hidden values, as NAME=what the API has shown
}

type writer struct {
	Stack
	file      File
	declared  map[string][]declaration // by section
	variables map[string]string        // of hidden values, by their origin
	inlined   int                      // bytes of configs in the file
}

// Write returns the Compose file of a stack.
func Write(s Stack) (*File, error) {
	w := &writer{Stack: s, declared: map[string][]declaration{}, variables: map[string]string{}}
	w.file.Configs = map[string][]byte{}
	var services mapping
	for _, spec := range s.Services {
		key := strings.TrimPrefix(spec.Name, compose.Scoped(s.Name, ""))
		services.put(key, w.service(key, spec))
	}
	root := mapping{{"version", version}, {"services", services}}
	var external []string
	for _, section := range []string{"networks", "volumes", "configs", "secrets"} {
		all := map[string]mapping{}
		for _, d := range w.declared[section] {
			all[d.key] = d.written(s.Name)
			// External objects must exist first, except volumes, which nodes create, and predefined networks.
			if d.fields == nil && section != "volumes" && (section != "networks" || userDefined(d.name)) {
				external = append(external, strings.TrimSuffix(section, "s")+" "+d.name)
			}
		}
		root.set(section, sorted(all))
	}
	if len(external) > 0 {
		w.note("On another swarm, create these first: %s.", strings.Join(external, ", "))
	}
	if w.inlined > 0 {
		w.note("Docker takes the configs for external ones. With --save-configs it can create them too.")
	}
	if len(w.variables) > 0 {
		w.note("Your role hides values. Set these variables to deploy the file: %s.",
			strings.Join(slices.Sorted(maps.Values(w.variables)), ", "))
	}
	var out bytes.Buffer
	enc := yaml.NewEncoder(&out)
	enc.SetIndent(2)
	if err := enc.Encode(node(root)); err != nil {
		return nil, err
	}
	err := enc.Close()
	w.file.Text = out.Bytes()
	return &w.file, err
}

func (w *writer) note(format string, args ...any) {
	if n := fmt.Sprintf(format, args...); !slices.Contains(w.file.Notes, n) {
		w.file.Notes = append(w.file.Notes, n)
	}
}

// hidden is what the API shows instead of a value, or of its end, that the client's role may not see.
const hidden = "<hidden>"

// visibleOptions returns the sorted options of a driver, with variables for the hidden values.
func (w *writer) visibleOptions(owner string, all map[string]string) (options mapping) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		options.put(key, w.visible(owner, key, all[key]))
	}
	return options
}

// visible returns a value, or a variable without a default if the value is hidden.
func (w *writer) visible(owner, key, value string) any {
	if !strings.HasSuffix(value, hidden) {
		return value
	}

	return variable("${" + w.standIn(owner, key, value) + "}")
}

// withStandIns returns a spec with a variable in place of each text of which the client's role gets only the mask.
func (w *writer) withStandIns(service string, spec swarm.ServiceSpec) swarm.ServiceSpec {
	masks := references.MasksOf(spec.Labels)

	return references.Rewrite(spec, func(at references.Place, text string) string {
		if text == "" || masks[at.String()] != text {
			return text
		}

		return references.Reference{Name: w.standIn(service, at.String(), text)}.String()
	})
}

// standIn returns what is between the braces of a variable without a default, for a value that is hidden.
func (w *writer) standIn(owner, key, value string) string {
	origin := owner + " " + key
	if w.variables[origin] == "" {
		name := strings.ToUpper(regexp.MustCompile(`^\d|\W`).ReplaceAllString(origin, "_"))
		for slices.Contains(slices.Collect(maps.Values(w.variables)), name) {
			name += "_"
		}
		w.variables[origin], w.file.Hidden = name, append(w.file.Hidden, name+"="+value)
	}
	return w.variables[origin] + "?the value was hidden from the export"
}

// userLabels returns labels without those that a deploy or a manager sets.
func userLabels(all map[string]string) map[string]string {
	all = maps.Clone(all)
	for _, key := range []string{compose.LabelStack, compose.LabelImage, labels.Author, labels.StackSum, labels.StackReferences} {
		delete(all, key)
	}
	return all
}

// paths returns the names of the fields in a mapping, and in the mappings below it. It does not descend into driver
// options, whose keys are the user's and no fields.
func paths(m mapping) (all []string) {
	for _, f := range m {
		inner, nested := f.value.(mapping)
		if !nested || f.key == "driver_opts" || f.key == "options" {
			all = append(all, f.key)
			continue
		}
		for _, p := range paths(inner) {
			all = append(all, f.key+"."+p)
		}
	}
	return all
}

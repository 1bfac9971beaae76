package access

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/labels"
)

// The functions in this file divide a spec into what its tasks run, who can reach them, and what is left: how many there
// are, when they run, and how they are replaced. A new field or label of skep's counts as exposure until it is listed here.

// programLabels begin the labels that decide which image or command runs, or which requests it gets.
var programLabels = []string{
	labels.Follow, labels.HookPre, labels.HookPost, labels.SecretEnv, labels.Weight,
	"gantry.", "shepherd.", "com.centurylinklabs.watchtower.", "swarmpit.",
}

// pacingLabels begin the labels of skep's own that decide how many tasks run, and when.
var pacingLabels = []string{
	labels.Author, labels.HookTimeout, labels.Middlewares, labels.Rebalance, labels.RestartBackoff, labels.Scale, labels.Schedule, labels.UnreadyGrace,
}

func hasPrefix(key string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(key, p) })
}

// programOf returns the parts of a spec that decide what its tasks run, and with which rights.
func programOf(spec *swarm.ServiceSpec) any {
	t := spec.TaskTemplate
	text, _ := json.Marshal(t.ContainerSpec) // it was decoded from JSON
	of := withLabel(withLabel(spec.Labels, labels.Author, ""), labels.Middlewares, "")
	if !readsLabels(string(text)) {
		maps.DeleteFunc(of, func(key, _ string) bool { return !hasPrefix(key, programLabels...) })
	}
	var generic []swarm.GenericResource
	if t.Resources != nil && t.Resources.Reservations != nil {
		generic = t.Resources.Reservations.GenericResources
	}
	runtime := cmp.Or(t.Runtime, swarm.RuntimeContainer)
	return []any{t.ContainerSpec, t.PluginSpec, t.NetworkAttachmentSpec, runtime, t.LogDriver, generic, of}
}

// exposureOf returns the parts of a spec that decide where its tasks run, and who can reach them.
func exposureOf(spec *swarm.ServiceSpec) *swarm.ServiceSpec {
	s := cloneSpec(spec)
	s.Name, s.Mode, s.UpdateConfig, s.RollbackConfig = "", swarm.ServiceMode{}, nil, nil
	t := &s.TaskTemplate
	t.ForceUpdate, t.RestartPolicy, t.Resources, t.Runtime = 0, nil, nil, ""
	if t.Placement != nil {
		t.Placement.Platforms, t.Placement.MaxReplicas = nil, 0
	}
	maps.DeleteFunc(s.Labels, func(key, _ string) bool {
		return hasPrefix(key, pacingLabels...) || !hasPrefix(strings.ToLower(key), "skep.", "traefik.", "caddy")
	})
	if e := s.EndpointSpec; e != nil {
		e.Mode = ""
		for i := range e.Ports {
			p := &e.Ports[i]
			p.Protocol, p.PublishMode = cmp.Or(p.Protocol, network.TCP), cmp.Or(p.PublishMode, swarm.PortConfigPublishModeIngress)
		}
	}
	return s
}

// plainPlaceholder matches the templates whose values no client chooses.
var plainPlaceholder = regexp.MustCompile(`\{\{ *\.(Service\.(ID|Name)|Node\.(ID|Hostname|Platform\.\w+)|Task\.(ID|Name|Slot)) *\}\}`)

// readsLabels reports whether the templates in a text may depend on the labels of the service.
func readsLabels(text string) bool {
	return strings.Contains(plainPlaceholder.ReplaceAllString(text, ""), "{{")
}

func mountsOf(spec *swarm.ServiceSpec) []mount.Mount {
	return cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts
}

// cloneSpec returns a deep copy.
func cloneSpec(spec *swarm.ServiceSpec) (clone *swarm.ServiceSpec) {
	text, _ := json.Marshal(spec) // it was decoded from JSON
	_ = json.Unmarshal(text, &clone)
	return clone
}

// merged returns the labels of a and b. Those of b take precedence.
func merged(a, b map[string]string) map[string]string {
	all := map[string]string{}
	maps.Copy(all, a)
	maps.Copy(all, b)
	return all
}

// equal reports whether two values have the same JSON, apart from empty objects and lists, which clients add.
func equal(a, b any) bool { return reflect.DeepEqual(canonical(a), canonical(b)) }

func canonical(v any) any {
	text, _ := json.Marshal(v) // it was decoded from JSON
	var tree any
	dec := json.NewDecoder(strings.NewReader(string(text)))
	dec.UseNumber()
	_ = dec.Decode(&tree)
	return withoutEmpty(tree)
}

func withoutEmpty(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for key, value := range v {
			if v[key] = withoutEmpty(value); v[key] == nil {
				delete(v, key)
			}
		}
		if len(v) == 0 {
			return nil
		}
	case []any:
		for i := range v {
			v[i] = withoutEmpty(v[i])
		}
		if len(v) == 0 {
			return nil
		}
	}
	return v
}

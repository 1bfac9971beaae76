package access

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/template"
)

// The functions in this file tell two parts of a spec from the rest: the program, which is what its tasks run, and the pacing,
// which is how many there are, when they run and how they are replaced. A new field or label belongs to neither.

// programLabels are the prefixes of the labels that decide which image or command runs, which requests it gets, or what
// happens to its data.
var programLabels = []string{
	labels.Backup, labels.KeepData, labels.Standby, labels.AutoRecover,
	labels.Follow, labels.HookOnCreate, labels.HookPre, labels.HookPost, labels.HookPostCopy, labels.SecretEnv, labels.Weight,
	labels.SetPassword, labels.Link, "gantry.", "shepherd.", "com.centurylinklabs.watchtower.", "swarmpit.",
}

// pacingLabels are the prefixes of the labels that decide how many tasks run and when, and of those that managers and
// deploys set.
var pacingLabels = []string{
	labels.Author, labels.HookTimeout, labels.Middlewares, labels.Rebalance, labels.RestartBackoff, labels.Scale, labels.Schedule, labels.UnreadyGrace,
	labels.JobTimeout, "swarm.cronjob.", labelImage,
}

func hasPrefix(key string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(key, p) })
}

// programOf returns the parts of a spec that decide what its tasks run, and with which rights.
func programOf(spec *swarm.ServiceSpec) any {
	t := withoutDefaults(spec).TaskTemplate
	text, _ := json.Marshal(t.ContainerSpec) // it was decoded from JSON
	relevantLabels := withLabel(withLabel(spec.Labels, labels.Author, ""), labels.Middlewares, "")
	if template.Plain(string(text)) { // otherwise any label can change the container through a template
		maps.DeleteFunc(relevantLabels, func(key, _ string) bool { return !hasPrefix(key, programLabels...) })
	}
	var generic []swarm.GenericResource
	if t.Resources != nil && t.Resources.Reservations != nil {
		generic = t.Resources.Reservations.GenericResources
	}
	return []any{t.ContainerSpec, t.PluginSpec, t.NetworkAttachmentSpec, t.Runtime, t.LogDriver, generic, relevantLabels}
}

// withoutPacing returns a spec without its pacing. Labels other than pacingLabels stay, because templates and other
// programs read them.
func withoutPacing(spec *swarm.ServiceSpec) *swarm.ServiceSpec {
	s := withoutDefaults(spec)
	s.Name, s.Mode, s.UpdateConfig, s.RollbackConfig = "", swarm.ServiceMode{}, nil, nil
	t := &s.TaskTemplate
	t.ForceUpdate, t.RestartPolicy, t.Resources = 0, nil, nil
	if t.Placement != nil {
		t.Placement.Platforms, t.Placement.MaxReplicas = nil, 0
	}
	maps.DeleteFunc(s.Labels, func(key, _ string) bool { return hasPrefix(key, pacingLabels...) })
	return s
}

const defaultStopGrace = 10 * time.Second

// withoutDefaults returns a copy of a spec in one form, whether a deploy has made it from a file or a client has read it back.
func withoutDefaults(spec *swarm.ServiceSpec) *swarm.ServiceSpec {
	s := cloneSpec(spec)
	t := &s.TaskTemplate
	t.Runtime = cmp.Or(t.Runtime, swarm.RuntimeContainer)
	slices.SortStableFunc(t.Networks, func(a, b swarm.NetworkAttachmentConfig) int { return cmp.Compare(a.Target, b.Target) })
	if d := t.LogDriver; d != nil && d.Name == "" { // differs from no LogDriver, which means the swarm's default
		d.Name = "that of the daemon"
	}
	if cs := t.ContainerSpec; cs != nil {
		cs.Isolation = cmp.Or(cs.Isolation, container.IsolationDefault)
		// A period up to the default counts as none. A longer one matters: it keeps old tasks running after an update.
		if p := cs.StopGracePeriod; p != nil && *p <= defaultStopGrace {
			cs.StopGracePeriod = nil
		}
		name := func(variable string) string { return strings.SplitN(variable, "=", 2)[0] }
		slices.SortStableFunc(cs.Env, func(a, b string) int { return cmp.Compare(name(a), name(b)) }) // the last of a name wins
		slices.SortStableFunc(cs.Mounts, func(a, b mount.Mount) int { return cmp.Compare(a.Target, b.Target) })
	}
	if e := s.EndpointSpec; e != nil {
		e.Mode = ""
		for i := range e.Ports {
			p := &e.Ports[i]
			p.Protocol, p.PublishMode = cmp.Or(p.Protocol, network.TCP), cmp.Or(p.PublishMode, swarm.PortConfigPublishModeIngress)
		}
	}
	return s
}

// labelImage has the image of a service as its Compose file names it.
const labelImage = "com.docker.stack.image"

// dropFalseImageLabel removes labelImage if the label or the image has changed and the two do not match. Otherwise the next
// deploy, which may be an admin's, would keep the service's actual image if its file names the one in the label.
func dropFalseImageLabel(old, spec *swarm.ServiceSpec) {
	imageOf := func(s *swarm.ServiceSpec) string {
		return cmp.Or(s.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Image
	}
	claimed := spec.Labels[labelImage]
	if claimed == old.Labels[labelImage] && imageOf(spec) == imageOf(old) {
		return
	}
	// A deploy adds the tag latest and a digest to the name in the file.
	named, _, _ := strings.Cut(imageOf(spec), "@")
	if claimed != imageOf(spec) && claimed != named && claimed+":latest" != named {
		delete(spec.Labels, labelImage)
	}
}

// changedLabels returns the labels that are added, changed or removed.
func changedLabels(old, updated map[string]string) map[string]string {
	changed := merged(old, updated)
	maps.DeleteFunc(changed, func(key, _ string) bool {
		before, had := old[key]
		after, has := updated[key]
		return had == has && before == after
	})
	return changed
}

func mountsOf(spec *swarm.ServiceSpec) []mount.Mount {
	return cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts
}

// includes reports whether the mount outer has all that m has: the same data, and no less access to it.
func includes(outer, m mount.Mount) bool {
	a, b := cmp.Or(outer.VolumeOptions, &mount.VolumeOptions{}), cmp.Or(m.VolumeOptions, &mount.VolumeOptions{})
	return outer.Type == m.Type && outer.Source == m.Source && (m.ReadOnly || !outer.ReadOnly) &&
		a.Subpath == b.Subpath && equal(a.DriverConfig, b.DriverConfig)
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

// equal reports whether two values have the same JSON, apart from false and empty members, which clients add.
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
	case bool:
		if !v {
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

func taskLabelsOf(spec *swarm.ServiceSpec) map[string]string {
	return cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Labels
}

// Package specdiff compares the specs of services in the terms of Compose files.
package specdiff

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/references"
)

// To compare service specs, fields converts each to a flat map with the names of Compose fields.
// Default values, the order of lists and ids are left out, so that two specs with equal fields
// create equal containers.

// defaults has the swarm's default for the fields in which zero or false is a value and not the default. In all other
// fields, zero is the default.
var defaults = map[string]string{
	"init":     "", // the setting of each host's daemon
	"replicas": "1", "stop_grace_period": "10s", "endpoint_mode": "vip", "isolation": "default", "runtime": "container",
	"restart_policy.condition": "any", "restart_policy.delay": "5s",
	"update_config.parallelism": "1", "update_config.monitor": "5s", "update_config.failure_action": "pause", "update_config.order": "stop-first",
	"hard": "", "soft": "", // of ulimits
	"memory_swappiness":           "",
	"rollback_config.parallelism": "1", "rollback_config.monitor": "5s", "rollback_config.failure_action": "pause", "rollback_config.order": "stop-first",
}

// names replaces names of Engine API fields with those of Compose. The remaining ones are converted
// to snake case.
var names = strings.NewReplacer(
	"TaskTemplate.ContainerSpec.Command", "entrypoint", "TaskTemplate.ContainerSpec.Args", "command",
	"TaskTemplate.ContainerSpec.Env", "environment", "TaskTemplate.ContainerSpec.Dir", "working_dir",
	"TaskTemplate.ContainerSpec.Mounts", "volumes", "TaskTemplate.ContainerSpec.Hosts", "extra_hosts",
	"TaskTemplate.ContainerSpec.Labels", "labels", "TaskTemplate.ContainerSpec.Privileges.", "",
	"TaskTemplate.ContainerSpec.OpenStdin", "stdin_open", "TaskTemplate.ContainerSpec.TTY", "tty",
	"TaskTemplate.ContainerSpec.CapabilityAdd", "cap_add", "TaskTemplate.ContainerSpec.CapabilityDrop", "cap_drop",
	"TaskTemplate.ContainerSpec.DNSConfig", "dns", "TaskTemplate.ContainerSpec.", "",
	"TaskTemplate.Resources.", "", "NanoCPUs", "cpus", "MemoryBytes", "memory", "TaskTemplate.LogDriver", "logging",
	"TaskTemplate.Placement.", "", "TaskTemplate.", "", "EndpointSpec.Mode", "endpoint_mode", "EndpointSpec.", "",
	"Mode.Replicated.Replicas", "replicas", "Mode.ReplicatedJob.TotalCompletions", "replicas", "Mode.ReplicatedJob.", "",
)

// Fields returns the fields of a spec. networks has the names of networks by id.
func Fields(s swarm.ServiceSpec, networks map[string]string) map[string]string {
	s.TaskTemplate.ContainerSpec = dbpassword.WithoutArgument(s.TaskTemplate.ContainerSpec) // both commands do the same

	raw, _ := json.Marshal(s) // a spec can always be encoded
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.UseNumber()
	var tree map[string]any
	_ = dec.Decode(&tree)
	f := flat{networks: networks, out: map[string]string{}}
	f.object("", tree)
	switch {
	case s.Mode.Global != nil:
		f.out["mode"] = "global"
	case s.Mode.GlobalJob != nil:
		f.out["mode"] = "global-job"
	case s.Mode.ReplicatedJob != nil:
		f.out["mode"] = "replicated-job"
	}
	delete(f.out, "name")
	delete(f.out, "labels."+compose.LabelStack)
	return f.out
}

// userMaps are maps of the API whose keys and values come from the user: labels, sysctls and driver
// options. In these, zero and empty values also count.
var userMaps = map[string]bool{"Labels": true, "Sysctls": true, "Options": true, "DriverOpts": true}

// flat collects the fields of a spec in out while its JSON tree is walked. networks has the names of networks by id.
type flat struct {
	networks map[string]string
	out      map[string]string
}

// object adds the members of a JSON object. at is its path, or "" for the root.
func (f flat) object(at string, o map[string]any) {
	for key, v := range o {
		path := key
		if at != "" {
			path = at + "." + key
		}
		switch v := v.(type) {
		case map[string]any:
			if path == "Labels" { // the service's: Compose has them under deploy
				for k, l := range v {
					if k != compose.LabelStack && k != compose.LabelImage && k != labels.Author {
						f.out["deploy.labels."+k] = fmt.Sprint(l)
					}
				}
				continue
			}
			if userMaps[key] {
				for k, value := range v {
					f.out[fieldName(path)+"."+k] = fmt.Sprint(value)
				}
				continue
			}
			f.object(path, v)
		case []any:
			f.list(path, v)
		case nil:
		default:
			f.set(path, fmt.Sprint(v))
		}
	}
}

// set adds a scalar field unless it has its default value.
func (f flat) set(path, value string) {
	name := fieldName(path)
	value = formatNumber(name, value)
	def, has := defaults[name]
	if value == "" || has && value == def || !has && (value == "0" || value == "false" || value == "0s") {
		return
	}
	f.out[name] = value
}

// fieldName returns the name that a Compose file has for a field of the API.
func fieldName(path string) string {
	path = names.Replace(path)
	var b strings.Builder
	for i, r := range path {
		if unicode.IsUpper(r) {
			if i > 0 && path[i-1] != '.' && !unicode.IsUpper(rune(path[i-1])) {
				b.WriteByte('_')
			}
			r = unicode.ToLower(r)
		}
		b.WriteRune(r)
	}
	return b.String()
}

var durationField = regexp.MustCompile(`(delay|monitor|interval|timeout|period|window)$`)

// formatNumber formats a number as in a Compose file.
func formatNumber(name, value string) string {
	n, err := strconv.ParseInt(value, 10, 64)
	switch {
	case err != nil:
	case durationField.MatchString(name):
		return time.Duration(n).String()
	case strings.HasSuffix(name, "cpus"):
		return strconv.FormatFloat(float64(n)/1e9, 'f', -1, 64)
	case strings.HasSuffix(name, "memory") || strings.HasSuffix(name, "_bytes"):
		return units.BytesSize(float64(n))
	}
	return value
}

// list adds a list. Strings become one field, objects one field each.
func (f flat) list(path string, all []any) {
	if len(all) == 0 {
		return
	}
	name := fieldName(path)
	var words []string
	for i, e := range all {
		o, isObject := e.(map[string]any)
		switch {
		case isObject:
			key, value := f.element(name, i, o)
			f.out[name+"."+key] = value
		case name == "environment":
			key, value, _ := strings.Cut(fmt.Sprint(e), "=")
			f.out[name+"."+key] = value
		default:
			w := fmt.Sprint(e)
			if w == "" || strings.ContainsAny(w, " \t\n\"'") {
				w = strconv.Quote(w)
			}
			words = append(words, w)
		}
	}
	if name == "extra_hosts" || name == "cap_add" || name == "cap_drop" { // the reader sorts them
		slices.Sort(words)
	}
	if len(words) > 0 {
		f.out[name] = strings.Join(words, " ")
	}
}

// element returns a name for an object in a list, and its other fields as one line.
func (f flat) element(list string, i int, o map[string]any) (key, value string) {
	inner := flat{f.networks, map[string]string{}}
	inner.object("", o)
	take := func(k string) string {
		v := inner.out[k]
		delete(inner.out, k)
		return v
	}
	switch list {
	case "ports":
		key = cmp.Or(take("published_port"), "any") + ":" + take("target_port") + "/" + cmp.Or(take("protocol"), "tcp")
		return key, cmp.Or(take("publish_mode"), "ingress")
	case "networks":
		key = take("target")
		key = cmp.Or(f.networks[key], key)
	case "volumes":
		key = path.Clean(cmp.Or(take("target"), take("name"))) // docker keeps a slash at the end
		if _, sum, _ := strings.Cut(inner.out["source"], "@sha256:"); cluster.IsFiles(inner.out["source"]) {
			inner.out["source"] = fmt.Sprintf("uploaded %s %.16s", path.Base(take("image_options.subpath")), sum)
			take("type")
		}
	case "secrets", "configs":
		if key = take("file.name"); list == "secrets" {
			key = strings.TrimPrefix(key, "/run/secrets/") // a relative name means the same file
		}
		for _, id := range []string{"secret_id", "config_id"} {
			take(id)
		}
		for k, usual := range map[string]string{"file.uid": "0", "file.gid": "0", "file.mode": "292"} { // 292 is 0444
			if inner.out[k] == usual {
				take(k)
			}
		}
	case "ulimits":
		key = take("name")
		delete(inner.out, "name")
	default:
		key = strconv.Itoa(i + 1)
	}
	var rest []string
	for _, k := range slices.Sorted(maps.Keys(inner.out)) {
		if strings.HasSuffix(k, compose.LabelStack) {
			continue
		}
		if len(inner.out) == 1 || k == "source" || k == "secret_name" || k == "config_name" {
			rest = append(rest, inner.out[k])
			continue
		}
		rest = append(rest, k+"="+inner.out[k])
	}
	return key, cmp.Or(strings.Join(rest, " "), "yes")
}

// referencesField is the label with the masks of a service.
const referencesField = "deploy.labels." + labels.StackReferences

// Changes returns the fields that differ. It shows no value of a variable. from must not be nil.
func Changes(from, to map[string]string) (out []skepapi.FieldChange) {
	keys := maps.Clone(from)
	maps.Copy(keys, to)

	for _, k := range slices.Sorted(maps.Keys(keys)) {
		a, inFrom := from[k]
		b, inTo := to[k]
		if a == b && inFrom == inTo || k == referencesField {
			continue
		}

		if strings.HasPrefix(k, "environment.") {
			a, b = hidden(a, inFrom), hidden(b, inTo)
		}
		out = append(out, skepapi.FieldChange{Field: k, From: shown(k, a, inFrom), To: shown(k, b, inTo)})
	}

	// New masks alone need a write, unless that would run a job.
	a, inFrom := from[referencesField]
	b, inTo := to[referencesField]
	if len(out) == 0 && a != b && !strings.HasSuffix(to["mode"], "-job") {
		out = append(out, skepapi.FieldChange{Field: referencesField, From: shown("", hidden(a, inFrom), inFrom), To: shown("", hidden(b, inTo), inTo)})
	}

	return out
}

// Mask gives the changes between two specs the names of variables in place of their values. A text that has a mask
// only afterwards may have had the value before, and is hidden.
func Mask(changes []skepapi.FieldChange, from, to swarm.ServiceSpec) []skepapi.FieldChange {
	before, after := maskedFields(from), maskedFields(to)

	for i := range changes {
		c := &changes[i]
		if mask, masked := after[c.Field]; masked {
			c.To = mask
			if c.From != shown(c.Field, "", false) {
				c.From = hidden(c.From, true)
			}
		}
		c.From = cmp.Or(before[c.Field], c.From)
	}

	return changes
}

// maskedFields returns the fields of a spec that have masks, with those.
func maskedFields(spec swarm.ServiceSpec) map[string]string {
	masks := references.MasksOf(spec.Labels)
	if len(masks) == 0 {
		return nil
	}

	fields := Fields(references.Mask(spec), nil)
	maps.DeleteFunc(fields, func(field, _ string) bool {
		for place := range masks {
			if place == field || strings.HasPrefix(place, field+".") {
				return false
			}
		}
		return true
	})

	return fields
}

// hidden returns a placeholder for a value, unless the field is not set or is empty.
func hidden(value string, isSet bool) string {
	if !isSet || value == "" {
		return value
	}
	return "(hidden)"
}

// shown returns a value, or the default if the field is not set.
func shown(field, value string, isSet bool) string {
	if !isSet {
		return cmp.Or(defaults[field], "none")
	}
	return cmp.Or(value, `""`)
}

// Compare returns the fields that differ between two specs of a service. networks has the names of networks by id.
func Compare(from, to swarm.ServiceSpec, networks map[string]string) []skepapi.FieldChange {
	return Mask(Changes(Fields(from, networks), Fields(to, networks)), from, to)
}

package stack

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// notExported has the fields that an export neither has nor reports, with the reason.
var notExported = map[string]string{
	"TaskTemplate.ForceUpdate":                         "it counts forced updates, and a deploy keeps it",
	"TaskTemplate.Placement.Platforms.Architecture":    "it comes from the image, and a deploy keeps it",
	"TaskTemplate.Placement.Platforms.OS":              "it comes from the image, and a deploy keeps it",
	"TaskTemplate.ContainerSpec.Secrets.SecretID":      "a deploy looks it up by the name",
	"TaskTemplate.ContainerSpec.Configs.ConfigID":      "a deploy looks it up by the name",
	"TaskTemplate.ContainerSpec.Mounts.ClusterOptions": "it has no fields",
}

// validValues has values for the fields that do not take any text or number, by the end of their paths.
var validValues = map[string]any{
	"Annotations.Name": "app_other", "Healthcheck.Test": []string{"CMD", "true"}, "Hosts": []string{"192.0.2.1 a"},
	"Env": []string{"A=b"}, "CapabilityAdd": []string{"CAP_KILL"}, "CapabilityDrop": []string{"CAP_KILL"},
	"Order": "start-first", "Mounts.Type": "tmpfs", "Mounts.Source": "/other", "Mounts.Target": "/other", "Propagation": "rslave",
	"Protocol": "udp", "PublishMode": "host", "EndpointSpec.Mode": "dnsrr", "Seccomp.Mode": "unconfined",
	"AppArmor.Mode":   "disabled",
	"MaxFailureRatio": 0.5, "Nameservers": []netip.Addr{netip.IPv6Loopback()},
}

// leaves returns the paths of all fields below a type that have no fields themselves.
func leaves(of reflect.Type, at []string) (all [][]string) {
	for of.Kind() == reflect.Pointer || of.Kind() == reflect.Slice {
		of = of.Elem()
	}
	if of.Kind() != reflect.Struct || of.NumField() == 0 || of == reflect.TypeFor[netip.Addr]() {
		return [][]string{at}
	}
	for f := range of.Fields() {
		all = append(all, leaves(f.Type, append(slices.Clone(at), f.Name))...)
	}
	return all
}

// leaf returns the field at a path, in the first element of each list. It creates what is missing on the way.
func leaf(spec *swarm.ServiceSpec, path []string) reflect.Value {
	v := reflect.ValueOf(spec)
	for _, name := range path {
		for v.Kind() != reflect.Struct {
			if v.IsZero() {
				fill(v, false)
			}
			if v.Kind() == reflect.Slice {
				v = v.Index(0)
			} else {
				v = v.Elem()
			}
		}
		v = v.FieldByName(name)
	}
	return v
}

// fill gives a field a value that is neither zero nor a default. Unless deep is set, what it refers to stays zero.
func fill(v reflect.Value, deep bool) {
	var inner reflect.Value
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		inner = v.Elem()
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		inner = v.Index(0)
	case reflect.Map:
		v.Set(reflect.ValueOf(map[string]string{"key": "value"}))
	case reflect.String:
		v.SetString("other")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Struct:
	default:
		v.Set(reflect.ValueOf(7).Convert(v.Type()))
	}
	if deep && inner.IsValid() {
		fill(inner, true)
	}
}

// specAround returns a spec, which is given in JSON, changed so that the field at a path has an effect.
func specAround(t *testing.T, base []byte, path []string) (spec swarm.ServiceSpec) {
	if err := json.Unmarshal(base, &spec); err != nil {
		t.Fatal(err)
	}
	for options, m := range map[string]mount.Mount{
		"VolumeOptions": {Type: "volume", Source: "v"}, "TmpfsOptions": {Type: "tmpfs"},
		"ImageOptions": {Type: "image", Source: "i"}, "ClusterOptions": {Type: "cluster", Source: "c"},
	} {
		if m.Target = "/a"; slices.Contains(path, options) {
			spec.TaskTemplate.ContainerSpec.Mounts[0] = m
		}
	}
	if path[0] == "Mode" {
		spec.Mode = swarm.ServiceMode{}
	}
	leaf(&spec, path)
	return spec
}

// A field that the API gains later must pass too.
func TestEveryFieldIsExportedOrReported(t *testing.T) {
	all := leaves(reflect.TypeFor[swarm.ServiceSpec](), nil)
	if len(all) < 100 {
		t.Fatalf("found only %d fields", len(all))
	}
	base, err := json.Marshal(stackOf(t, `
services:
  web: {image: "skep/whoami:latest", ports: ["80:80"], secrets: [k], configs: [c], volumes: ["/a:/a"], ulimits: {core: 1}}
secrets: {k: {external: true}}
configs: {c: {external: true}}`).Services[0].Spec)
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range all {
		name := strings.Join(path, ".")
		if notExported[name] != "" {
			continue
		}
		spec := specAround(t, base, path)
		field := leaf(&spec, path)
		fill(field, true)
		for end, value := range validValues {
			if strings.HasSuffix(name, "."+end) || name == end {
				field.Set(reflect.ValueOf(value).Convert(field.Type()))
			}
		}
		text, notes := exported(t, exportOf(spec))
		notes = slices.DeleteFunc(notes, func(n string) bool { return !strings.Contains(n, "the file cannot") })
		if len(notes) > 0 {
			if _, before := exported(t, exportOf(specAround(t, base, path))); slices.Contains(before, notes[0]) {
				t.Errorf("%s: the note does not depend on the field: %s", name, notes[0])
			}
			continue
		}
		back := stackOf(t, text).Services[0].Spec
		got := leaf(&back, path).Interface()
		if labels, is := got.(map[string]string); is && labels["key"] == "value" { // beside those of the stack
			continue
		}
		was, _ := json.Marshal(field.Interface())
		if is, _ := json.Marshal(got); string(is) != string(was) {
			t.Errorf("%s was %s, is %s after an export, and is not reported:\n%s", name, was, is, text)
		}
	}
}

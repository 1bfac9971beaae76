package reader

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
)

// model is the merged content of the files, before compose-go converts it to types.
type model map[string]any

// adaptModel changes fields that are valid in a swarm, but that compose-go would refuse or misread.
func (p *Project) adaptModel(m model) error {
	p.mergeExtensions(m)
	for _, name := range slices.Sorted(maps.Keys(m.section("services"))) {
		s := m.section("services").section(name)
		m.unlink(s)
		p.dropUnknownDependencies(m, name, s)
		if s["network_mode"] != nil && s["networks"] != nil {
			delete(s, "network_mode")
			p.ignore(name, "network_mode", "it has networks of its own")
		}
		if s["container_name"] != nil && hasSeveralContainers(s) {
			delete(s, "container_name") // compose-go refuses it
			p.ignore(name, "container_name", "the name does not resolve, since the service does not have exactly one replica")
		}
		for _, v := range s.list("volumes") {
			if err := fixDriveLetter(v); err != nil {
				return fmt.Errorf("service %s: %w", name, err)
			}
			p.parseFileMode(name, "volumes "+text(v["target"])+": tmpfs", v.section("tmpfs"))
		}
		for _, kind := range []string{"configs", "secrets"} {
			for _, ref := range s.list(kind) {
				p.parseFileMode(name, kind+" "+text(ref["source"]), ref)
			}
		}
	}
	return nil
}

// section returns the mapping under a key. It is empty if there is none.
func (m model) section(key string) model {
	switch v := m[key].(type) {
	case map[string]any:
		return v
	case model:
		return v
	}
	return model{}
}

// list returns the mappings in the list under a key.
func (m model) list(key string) (out []model) {
	all, _ := m[key].([]any)
	for _, v := range all {
		if e, is := v.(map[string]any); is {
			out = append(out, e)
		}
	}
	return out
}

func text(v any) string {
	if v == nil {
		return ""
	}
	return fmt.Sprint(v)
}

// unlink removes the entries of a service's field links that name services which are not in the files.
func (m model) unlink(service model) {
	links, _ := service["links"].([]any)
	links = slices.DeleteFunc(links, func(l any) bool {
		to, _, _ := strings.Cut(text(l), ":")
		return m.section("services")[to] == nil
	})
	if len(links) == 0 {
		delete(service, "links")
		return
	}
	service["links"] = links
}

// dropUnknownDependencies removes depends_on entries for services that are not in the files.
func (p *Project) dropUnknownDependencies(m model, name string, service model) {
	on := service.section("depends_on")
	for _, other := range slices.Sorted(maps.Keys(on)) {
		if _, there := m.section("services")[other]; there || m.section("jobs")[other] != nil {
			continue
		}
		delete(on, other)
		p.ignore(name, "depends_on."+other, "there is no such service in the files, and it is not waited for")
	}
}

// hasSeveralContainers reports whether a service has more than one container.
func hasSeveralContainers(service model) bool {
	deploy := service.section("deploy")
	for _, n := range []any{service["scale"], deploy["replicas"]} {
		if n != nil && text(n) != "1" {
			return true
		}
	}
	return strings.HasPrefix(text(deploy["mode"]), "global")
}

// fixDriveLetter corrects a volume with a name of one letter (d:/data), which compose-go parses as a
// Windows drive.
func fixDriveLetter(v model) error {
	spec := text(v["target"])
	if strings.HasPrefix(spec, "/") {
		return nil
	}
	if source := text(v["source"]); source != "" {
		spec = source + ":" + spec
	}
	if !regexp.MustCompile(`^[a-zA-Z]:/`).MatchString(spec) {
		return nil
	}
	// A longer name is parsed as a volume. The prefix is dropped again below.
	read, err := format.ParseVolume("volume-" + spec)
	if err != nil {
		return fmt.Errorf("volume %s: %w", spec, err)
	}
	delete(v, "bind")
	v["type"], v["source"], v["target"] = "volume", spec[:1], read.Target
	if read.ReadOnly {
		v["read_only"] = true
	}
	if read.Volume != nil && read.Volume.NoCopy {
		v["volume"] = map[string]any{"nocopy": true}
	}
	return nil
}

// usualModes are file modes as people write them. Without a leading zero YAML reads them
// as decimal numbers, which are other modes.
var usualModes = []int{400, 440, 444, 500, 550, 555, 600, 640, 644, 660, 664, 666, 700, 750, 755, 770, 775, 777, 1755, 1770, 1777}

// parseFileMode converts a mode in entry that is written as text to a number, and warns if the leading zero of a
// number seems to be missing. at names the entry in that warning.
func (p *Project) parseFileMode(service, at string, entry model) {
	switch mode := entry["mode"].(type) {
	case int:
		if slices.Contains(usualModes, mode) {
			p.note("service %s: %s: mode: %d is a decimal number and means 0%o; the octal mode is written 0%d", service, at, mode, mode, mode)
		}
	case string:
		digits := strings.TrimPrefix(strings.TrimPrefix(mode, "0o"), "0O")
		if n, err := strconv.ParseUint(digits, 8, 32); err == nil {
			entry["mode"] = int(n)
		}
	}
}

package reader

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/compose-spec/compose-go/v2/tree"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/errs"
)

// extensible lists the fields that may stand below x-skep. The schema does not check them there, so none of them may
// name a file.
var extensible = patterns(`
services.*.dns_opt services.*.group_add services.*.memswap_limit services.*.oom_score_adj
services.*.healthcheck.start_interval services.*.networks.*.driver_opts services.*.networks.*.use_service_name_alias
networks.*.enable_ipv4 networks.*.enable_ipv6 networks.*.ipam.config networks.*.ipam.options
configs.*.content configs.*.external configs.*.labels configs.*.template_driver
`)

// mergeExtensions moves the fields below x-skep into their service, network or config.
func (p *Project) mergeExtensions(m model) {
	for _, kind := range []string{"configs", "networks", "services"} {
		for _, key := range slices.Sorted(maps.Keys(m.section(kind))) {
			object := m.section(kind).section(key)
			p.merge(object, object.section(compose.Extension), tree.NewPath(kind).Next(key))
			delete(object, compose.Extension)
		}
	}
}

// merge copies the extensible fields, and records the others as ignored.
func (p *Project) merge(to, from model, at tree.Path) {
	for _, key := range slices.Sorted(maps.Keys(from)) {
		switch path := at.Next(key); {
		case slices.ContainsFunc(extensible, path.Matches):
			to[key] = from[key]
		case len(from.section(key)) > 0:
			inner := to.section(key)
			if p.merge(inner, from.section(key), path); len(inner) > 0 {
				to[key] = map[string]any(inner)
			}
		default:
			p.ignoreAt(path, "x-skep has no such field")
		}
	}
}

// settings are the fields below x-skep at the top of the files.
type settings struct {
	OneNode  bool                        `json:"one_node"`
	Paths    map[string]compose.PathMode `json:"paths"`
	Owners   compose.Owners              `json:"owners"`
	Site     string                      `json:"site"`
	Generate []string                    `json:"generate"`
}

// settings returns the settings of the whole stack. It ignores other fields with a warning, since they may hold anchors.
func (p *Project) settings() (s settings, err error) {
	fields := model(p.project.Extensions).section(compose.Extension)
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if !slices.Contains([]string{"one_node", "paths", "owners", "site", "generate"}, key) {
			p.note("x-skep.%s is ignored: at the top of the file, x-skep has one_node, paths, owners, site and generate", key)
		}
	}
	if text, err := json.Marshal(fields); err != nil || json.Unmarshal(text, &s) != nil {
		return s, errs.Invalidf("x-skep: one_node must be true or false, paths a mapping such as {./data: volume}, " +
			"owners keep or root, site the name of a service, and generate a list of variables")
	}
	if !slices.Contains([]compose.Owners{"", compose.KeepOwners, compose.RootOwner}, s.Owners) {
		return s, errs.Invalidf("x-skep.owners must be keep or root, not %q", s.Owners)
	}
	if _, exists := p.project.Services[s.Site]; s.Site != "" && !exists {
		return s, errs.Invalidf("x-skep.site: the files have no active service %q", s.Site)
	} else if len(p.generate) > maxGenerated {
		return s, errs.Invalidf("x-skep.generate has %d variables: the maximum is %d", len(p.generate), maxGenerated)
	}
	return s, nil
}

package reader

import (
	"maps"
	"slices"

	"github.com/compose-spec/compose-go/v2/tree"

	"github.com/skep-dev/skep/internal/front/stack/compose"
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
		case !slices.Contains(p.Ignored, path.String()):
			p.Ignored = append(p.Ignored, path.String())
		}
	}
}

package httpapi

import (
	"net/http"

	"github.com/moby/moby/api/types/swarm"
)

// readServiceSpec reads the spec of a service. Before API 1.44, its networks could also be beside the task template.
func readServiceSpec(r *http.Request) (spec swarm.ServiceSpec, warnings []string, err error) {
	var body struct {
		swarm.ServiceSpec
		Networks []swarm.NetworkAttachmentConfig
	}
	if err := decodeJSON(r, &body); err != nil {
		return spec, nil, err
	}
	spec = body.ServiceSpec
	switch {
	case len(body.Networks) == 0 || len(spec.TaskTemplate.Networks) > 0: // some clients send both
	case apiBefore(r, "1.44"):
		spec.TaskTemplate.Networks = body.Networks
	default:
		warnings = []string{"the field Networks is ignored since API 1.44: use TaskTemplate.Networks"}
	}
	err = permit(r, &spec) // it may change the spec
	return spec, warnings, err
}

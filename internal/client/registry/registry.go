// Package registry implements `skep registry`: an image registry for a host or, in a swarm, for all
// nodes. Its image is embedded in the program and loaded into the daemon when the registry is
// started. A secret with labels gives the swarm's nodes access. The package only uses the Engine
// API and never connects to a registry itself.
package registry

import (
	"context"
	"io"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	name          = cluster.RegistryService // of the service or container, the volume and the secret
	accessSecret  = "skep-registry-access"
	image         = "skep/registry:latest"
	containerPort = 5000
	data          = "/var/lib/registry"
	onNode        = "node.id==" // followed by an id, the placement constraint
)

// registry manages the registry of a host, or of its swarm.
type registry struct {
	api  client.APIClient
	out  io.Writer
	info system.Info

	serviceLabels map[string]string // of the service that an update replaces, or nil
}

func open(ctx context.Context, api client.APIClient, out io.Writer) (*registry, error) {
	r, err := api.Info(ctx, client.InfoOptions{})
	if err != nil {
		return nil, err
	}
	return &registry{api: api, out: out, info: r.Info}, nil
}

// inSwarm reports whether the host is a manager. It is false on a worker.
func (r *registry) inSwarm() bool { return r.info.Swarm.ControlAvailable }

// worker reports whether the host is a worker, which cannot manage services.
func (r *registry) worker() bool {
	return r.info.Swarm.LocalNodeState == swarm.LocalNodeStateActive && !r.info.Swarm.ControlAvailable
}

func (r *registry) refuseWorker() error {
	if r.worker() {
		return errs.Invalidf("this node is a worker: the swarm's registry is started, stopped and looked after at a manager")
	}
	return nil
}

// access returns the registry's addresses and the CA of its certificate, from the labels of the
// secret that gives nodes access.
func (r *registry) access(ctx context.Context) (names []string, ca string, err error) {
	s, err := r.api.SecretInspect(ctx, accessSecret, client.SecretInspectOptions{})
	if errdefs.IsNotFound(err) {
		var self cluster.ClientRights
		if rawapi.GetJSON(ctx, r.api, "/skep/access/self", &self) == nil && self.Scoped() { // it does not see the secret
			return nil, "", errs.Deniedf("the swarm's registry is outside of your stacks. A sealed stack needs none, because 'skep stack deploy' " +
				"builds its images. An admin can seal a stack: skep stack seal STACK")
		}
		return nil, "", noRegistryError()
	}
	if err != nil {
		return nil, "", err
	}
	o := labels.Parse(s.Secret.Spec.Labels)
	return o.Registry, o.RegistryCA, nil
}

func noRegistryError() error {
	return errs.NotFoundf("there is no registry; start one with: skep registry enable")
}

// nodeOf returns the id of the node with the registry's images, which a placement constraint has.
func nodeOf(s swarm.ServiceSpec) string {
	if p := s.TaskTemplate.Placement; p != nil && len(p.Constraints) > 0 {
		return strings.TrimPrefix(p.Constraints[0], onNode)
	}
	return ""
}

package control

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Configs implements the calls about configs.
type Configs = Payloads[cluster.Config, swarm.ConfigSpec, swarm.Config]

func newConfigs(t *calls.Table) *Configs {
	return &Configs{
		calls: t, store: t.Store, noun: store.Configs, limit: 1000 << 10, toAPI: configAPI,
		object: func(id string, s *swarm.ConfigSpec) *cluster.Config { return &cluster.Config{ID: id, Spec: s} },
		spec:   func(c *cluster.Config) *swarm.ConfigSpec { return c.Spec },
		asSecret: func(c *swarm.ConfigSpec) *swarm.SecretSpec {
			return &swarm.SecretSpec{Annotations: c.Annotations, Data: c.Data, Templating: c.Templating}
		},
		annotations: func(c *swarm.ConfigSpec) *swarm.Annotations { return &c.Annotations },
	}
}

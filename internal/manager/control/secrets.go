package control

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Secrets implements the calls about secrets. It never returns their content.
type Secrets = Payloads[cluster.Secret, swarm.SecretSpec, swarm.Secret]

func newSecrets(t *calls.Table) *Secrets {
	return &Secrets{
		calls: t, store: t.Store, noun: store.Secrets, limit: 500 << 10, toAPI: secretAPI,
		object:      func(id string, s *swarm.SecretSpec) *cluster.Secret { return &cluster.Secret{ID: id, Spec: s} },
		spec:        func(s *cluster.Secret) *swarm.SecretSpec { return s.Spec },
		asSecret:    func(s *swarm.SecretSpec) *swarm.SecretSpec { return s },
		annotations: func(s *swarm.SecretSpec) *swarm.Annotations { return &s.Annotations },
	}
}

package httpapi

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/filters"
)

// Secrets contains the secrets of the swarm. Only their tasks can read the data.
type Secrets interface {
	Secrets(ctx context.Context, filters Filters) ([]swarm.Secret, error)
	Secret(ctx context.Context, ref string) (swarm.Secret, error)
	CreateSecret(ctx context.Context, spec swarm.SecretSpec) (id string, err error)
	UpdateSecret(ctx context.Context, ref string, version uint64, spec swarm.SecretSpec) error
	RemoveSecret(ctx context.Context, ref string) error
}

// Configs contains the configs of the swarm. Users can read the data.
type Configs interface {
	Configs(ctx context.Context, filters Filters) ([]swarm.Config, error)
	Config(ctx context.Context, ref string) (swarm.Config, error)
	CreateConfig(ctx context.Context, spec swarm.ConfigSpec) (id string, err error)
	UpdateConfig(ctx context.Context, ref string, version uint64, spec swarm.ConfigSpec) error
	RemoveConfig(ctx context.Context, ref string) error
}

func secretRoutes(control func() (Secrets, error)) []route {
	return []route{
		{"GET /secrets", reads, listing, 0, listObjects(control, Secrets.Secrets, filters.Payloads)},
		{"POST /secrets/create", writes, slow, huge, createObject(control, Secrets.CreateSecret)},
		{"GET /secrets/{id}", reads, quick, 0, inspectObject(control, Secrets.Secret)},
		{"POST /secrets/{id}/update", writes, slow, huge, updateObject(control, "secret", Secrets.UpdateSecret)},
		{"DELETE /secrets/{id}", writes, slow, 0, removeObject(control, Secrets.RemoveSecret, http.StatusNoContent)},
	}
}

func configRoutes(control func() (Configs, error)) []route {
	return []route{
		{"GET /configs", reads, listing, 0, listObjects(control, Configs.Configs, filters.Payloads)},
		{"POST /configs/create", writes, slow, huge, createObject(control, Configs.CreateConfig)},
		{"GET /configs/{id}", reads, quick, 0, inspectObject(control, Configs.Config)},
		{"POST /configs/{id}/update", writes, slow, huge, updateObject(control, "config", Configs.UpdateConfig)},
		{"DELETE /configs/{id}", writes, slow, 0, removeObject(control, Configs.RemoveConfig, http.StatusNoContent)},
	}
}

package httpapi

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/filters"
)

// Secrets contains the secrets of the swarm. Only their tasks can read the data.
type Secrets interface {
	List(ctx context.Context, filters Filters) ([]swarm.Secret, error)
	Get(ctx context.Context, ref string) (swarm.Secret, error)
	Create(ctx context.Context, spec swarm.SecretSpec) (id string, err error)
	Update(ctx context.Context, ref string, version uint64, spec swarm.SecretSpec) error
	Remove(ctx context.Context, ref string) error
}

// Configs contains the configs of the swarm. Users can read the data.
type Configs interface {
	List(ctx context.Context, filters Filters) ([]swarm.Config, error)
	Get(ctx context.Context, ref string) (swarm.Config, error)
	Create(ctx context.Context, spec swarm.ConfigSpec) (id string, err error)
	Update(ctx context.Context, ref string, version uint64, spec swarm.ConfigSpec) error
	Remove(ctx context.Context, ref string) error
}

func secretRoutes(control func() (Secrets, error)) []route {
	return []route{
		{"GET /secrets", reads, listing, 0, listObjects(control, Secrets.List, filters.Payloads)},
		{"POST /secrets/create", writes, slow, huge, createObject(control, Secrets.Create)},
		{"GET /secrets/{id}", reads, quick, 0, inspectObject(control, Secrets.Get)},
		{"POST /secrets/{id}/update", writes, slow, huge, updateObject(control, "secret", Secrets.Update)},
		{"DELETE /secrets/{id}", writes, slow, 0, removeObject(control, Secrets.Remove, http.StatusNoContent)},
	}
}

func configRoutes(control func() (Configs, error)) []route {
	return []route{
		{"GET /configs", reads, listing, 0, listObjects(control, Configs.List, filters.Payloads)},
		{"POST /configs/create", writes, slow, huge, createObject(control, Configs.Create)},
		{"GET /configs/{id}", reads, quick, 0, inspectObject(control, Configs.Get)},
		{"POST /configs/{id}/update", writes, slow, huge, updateObject(control, "config", Configs.Update)},
		{"DELETE /configs/{id}", writes, slow, 0, removeObject(control, Configs.Remove, http.StatusNoContent)},
	}
}

package httpapi

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/skepapi"
)

// newGuard connects package access to the objects of this daemon.
func (s *Server) newGuard() *access.Guard {
	return &access.Guard{
		Container: func(ctx context.Context, ref string) (container.InspectResponse, error) {
			return s.Engine.Inspect(ctx, ref, false)
		},
		Containers: func(ctx context.Context) ([]container.Summary, error) {
			return s.Engine.List(ctx, engine.ListOptions{All: true})
		},
		TaskContainer: func(ctx context.Context, ref string) (skepapi.TaskContainer, error) {
			if s.TaskNodes == nil {
				return skepapi.TaskContainer{}, errdefs.ErrNotFound
			}
			return s.TaskNodes.Find(ctx, ref)
		},
		ImageID: func(ctx context.Context, ref string) (string, error) {
			img, err := s.Images.Inspect(ctx, ref, image.InspectOptions{})
			return img.ID, err
		},
		Swarm: controlPart(s, func(c Control) access.Swarm {
			return access.Swarm{
				Nodes: c.Nodes, Services: c.Services, Tasks: c.Tasks, Secrets: c.Secrets, Configs: c.Configs, Volumes: c.Volumes,
				Stacks: c.Stacks,
			}
		}),
		Clients: s.clients,
		Volumes: s.Volumes, Networks: s.Networks, Pooled: s.Pooled, TaskFiles: s.TaskFiles,
		ServiceLabels: s.ServiceLabels, GatewayPorts: s.GatewayPorts, Seals: s.Seals, Previews: s.Previews,
	}
}

// clients returns the sockets of this host and, on a manager, the grants of the swarm.
func (s *Server) clients(ctx context.Context) (all []access.Identity, err error) {
	if s.Sockets != nil {
		for _, socket := range s.Sockets.List() {
			all = append(all, access.Identity{Name: socket.Path, ClientRights: socket.ClientRights})
		}
	}
	c, unavailable := s.Grants()
	if unavailable != nil {
		return all, nil
	}
	grants, err := c.Grants(ctx)
	for _, g := range grants {
		all = append(all, access.Identity{Name: g.Name, ClientRights: g.ClientRights})
	}
	return all, err
}

// rightsOf returns the rights of a request's client.
func rightsOf(r *http.Request) *access.Request { return exchangeOf(r).rights }

// permit checks the decoded body of a request against the rights of its client, and may change it. readJSON calls it, so the
// handler uses what was checked.
func permit(r *http.Request, body any) error {
	exchangeOf(r).object = nameOf(r, body)
	switch v := body.(type) {
	case *json.RawMessage: // readNetwork decodes it and calls permit again
		return nil
	case *createRequest:
		body = &v.CreateRequest
	case *volumeUpdate:
		body = v.Spec
	}
	return rightsOf(r).Permit(r, body)
}

// writeJSON answers with the part of v that the client may see.
func writeJSON[T any](w http.ResponseWriter, r *http.Request, code int, v T) error {
	return writeAs(w, r, code, v, func(shown T) (any, error) {
		if public, is := any(shown).(access.Public); is {
			return public.Value, nil
		}
		return shown, nil
	})
}

// writeAs is writeJSON for answers that are converted afterwards, such as those for older versions of the API.
func writeAs[T any](w http.ResponseWriter, r *http.Request, code int, v T, convert func(T) (any, error)) error {
	shown, err := access.Show(r.Context(), rightsOf(r), v)
	if err != nil {
		return err
	}
	out, err := convert(shown)
	if err != nil {
		return err
	}
	return encodeJSON(w, code, out)
}

// withoutNodeRights returns a context in which a limited client cannot write to the swarm's registry with the
// credentials of this node, because services of admins run the images of that registry.
func withoutNodeRights(r *http.Request) context.Context {
	if !access.ImagesOf(rightsOf(r)).SeesAll() {
		return image.WithoutNodeRights(r.Context(), errs.Deniedf("the swarm's registry is outside of your part of the swarm"))
	}
	return image.WithoutNodeRights(r.Context(), rightsOf(r).Refuse("writing to the swarm's registry"))
}

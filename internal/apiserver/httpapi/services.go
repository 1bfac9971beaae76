package httpapi

import (
	"context"
	"net/http"
	"strings"

	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/skepapi"
)

// ServiceOptions has the options of a write of a service that are not part of its spec.
type ServiceOptions = control.ServiceOptions

// Services contains the services of the swarm.
type Services interface {
	List(ctx context.Context, filters Filters, status bool) ([]swarm.Service, error)
	BehindHooks(ctx context.Context) ([]swarm.Service, error)
	Get(ctx context.Context, ref string, insertDefaults bool) (swarm.Service, error)
	Create(ctx context.Context, spec swarm.ServiceSpec, opts ServiceOptions) (swarm.ServiceCreateResponse, error)
	Update(ctx context.Context, ref string, version uint64, spec swarm.ServiceSpec, opts ServiceOptions) (swarm.ServiceUpdateResponse, error)
	Remove(ctx context.Context, ref string) error
	Run(ctx context.Context, ref string, req skepapi.RunRequest) (skepapi.RunResponse, error)
	Renew(ctx context.Context, ref string) error
	ScaleSteps(ctx context.Context, ref string) ([]cluster.ScaleStep, error)
	ImagePushed(ctx context.Context, image string, rights *cluster.ClientRights) (services []string, err error)
}

// serviceHandlers serves the services of the swarm.
type serviceHandlers struct {
	control func() (Services, error)
	logs    TaskLogs
	images  SwarmImages // may be nil
}

func (h *serviceHandlers) routes() []route {
	return []route{
		{"GET /services", reads, listing, 0, h.list},
		{"POST /services/create", writes, slow, huge, h.create},
		{"GET /services/{id}", reads, quick, 0, h.inspect},
		{"POST /services/{id}/update", writes, slow, huge, h.update},
		{"GET /services/{id}/logs", reads, streaming, 0, h.readLogs},
		{"GET /skep/services/{id}/logs", reads, streaming, 0, h.readLogs},
		{"DELETE /services/{id}", writes, slow, 0, removeObject(h.control, Services.Remove, http.StatusOK)},
		{"POST /skep/services/{id}/run", writes, slow, huge, h.run},
		{"POST /skep/services/{id}/renew", writes, slow, 0, h.renew},
		{"GET /skep/services/{id}/scaling", reads, quick, 0, h.scaling},
		{"POST /skep/images/pushed", writes, quick, 0, h.imagePushed},
	}
}

func (h *serviceHandlers) list(w http.ResponseWriter, r *http.Request) error {
	filters, err := knownFilters(r, filters.Services)
	if err != nil {
		return err
	}
	status := boolParam(r.URL.Query(), "status") && !apiBefore(r, "1.41")
	c, err := h.control()
	if err != nil {
		return err
	}
	list, err := c.List(r.Context(), filters, status)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, orEmpty(list))
}

func (h *serviceHandlers) inspect(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	svc, err := c.Get(r.Context(), r.PathValue("id"), boolParam(r.URL.Query(), "insertDefaults"))
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, svc)
}

func (h *serviceHandlers) create(w http.ResponseWriter, r *http.Request) error {
	spec, warnings, err := readServiceSpec(r)
	if err != nil {
		return err
	}
	c, err := h.control()
	if err != nil {
		return err
	}
	resp, err := c.Create(r.Context(), spec, ServiceOptions{RegistryAuth: r.Header.Get(registry.AuthHeader)})
	if err != nil {
		return err
	}
	resp.Warnings = append(resp.Warnings, warnings...)
	return writeJSON(w, r, http.StatusCreated, resp)
}

func (h *serviceHandlers) update(w http.ResponseWriter, r *http.Request) error {
	spec, warnings, err := readServiceSpec(r)
	if err != nil {
		return err
	}
	version, err := versionParam(r, "service")
	if err != nil {
		return err
	}
	q := r.URL.Query()

	opts := ServiceOptions{
		RegistryAuth: r.Header.Get(registry.AuthHeader), AuthFrom: q.Get("registryAuthFrom"), Rollback: q.Get("rollback"),
		ExactVersion: rightsOf(r).ExactVersion(), ByHand: true,
	}
	switch opts.AuthFrom {
	case "", "spec", "previous-spec":
	default:
		return errs.Invalidf("unsupported registryAuthFrom value: %q", opts.AuthFrom)
	}
	switch opts.Rollback {
	case "", "none", "previous":
	default:
		return errs.Invalidf("unrecognized rollback option %s", opts.Rollback)
	}
	c, err := h.control()
	if err != nil {
		return err
	}
	if access.ImagesOf(rightsOf(r)).SealedStacks() == nil { // the tags of managers are outside of a sealed stack
		h.pinRebuiltImage(r.Context(), c, r.PathValue("id"), &spec)
	}
	resp, err := c.Update(r.Context(), r.PathValue("id"), version, spec, opts)
	if err != nil {
		return err
	}
	resp.Warnings = append(resp.Warnings, warnings...)
	return writeJSON(w, r, http.StatusOK, resp)
}

// pinRebuiltImage gives a forced update the image that was last built or loaded under the service's tag. Clients do not
// resolve the tag again for such an update.
func (h *serviceHandlers) pinRebuiltImage(ctx context.Context, c Services, id string, spec *swarm.ServiceSpec) {
	next := spec.TaskTemplate
	// An image without "@" is not pinned to a digest, so there is none to replace.
	if h.images == nil || next.ForceUpdate == 0 || next.ContainerSpec == nil || !strings.Contains(next.ContainerSpec.Image, "@") {
		return
	}
	s, err := c.Get(ctx, id, false)
	old := s.Spec.TaskTemplate
	// Only if this update is the forced one and names no other image. next shares its ContainerSpec with spec.
	if err == nil && next.ForceUpdate > old.ForceUpdate && old.ContainerSpec != nil && old.ContainerSpec.Image == next.ContainerSpec.Image {
		next.ContainerSpec.Image = h.images.Rebuilt(ctx, next.ContainerSpec.Image)
	}
}

func (h *serviceHandlers) run(w http.ResponseWriter, r *http.Request) error {
	var req skepapi.RunRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	c, err := h.control()
	if err != nil {
		return err
	}
	resp, err := c.Run(r.Context(), r.PathValue("id"), req)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusCreated, access.Public{Value: resp})
}

func (h *serviceHandlers) renew(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	if err := c.Renew(r.Context(), r.PathValue("id")); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (h *serviceHandlers) readLogs(w http.ResponseWriter, r *http.Request) error {
	return streamTaskLogs(h.logs, w, r, r.PathValue("id"), "")
}

func (h *serviceHandlers) scaling(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	steps, err := c.ScaleSteps(r.Context(), r.PathValue("id"))
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, orEmpty(steps))
}

// imagePushed is called by registries and pipelines after a push, so that services follow the image at once.
func (h *serviceHandlers) imagePushed(w http.ResponseWriter, r *http.Request) error {
	image := r.URL.Query().Get("image")
	if image == "" {
		return errs.Invalidf("the query has no image")
	}
	c, err := h.control()
	if err != nil {
		return err
	}
	names, err := c.ImagePushed(r.Context(), image, rightsOf(r).Rights())
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, access.Public{Value: map[string][]string{"Services": names}})
}

package httpapi

import (
	"context"
	"net/http"
	"strconv"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

// Containers is the part of the engine that manages the lifecycle of containers.
type Containers interface {
	Create(ctx context.Context, req engine.CreateRequest) (container.CreateResponse, error)
	Start(ctx context.Context, ref string) error
	Stop(ctx context.Context, ref string, opts engine.StopOptions) error
	Restart(ctx context.Context, ref string, opts engine.StopOptions) error
	Kill(ctx context.Context, ref, signal string) error
	Pause(ctx context.Context, ref string) error
	Unpause(ctx context.Context, ref string) error
	Remove(ctx context.Context, ref string, opts engine.RemoveOptions) error
	Prune(ctx context.Context, filters map[string]map[string]bool, keep []string) (container.PruneReport, error)
	Rename(ctx context.Context, ref, name string) error
	Resize(ctx context.Context, ref string, height, width uint32) error
	Wait(ctx context.Context, ref string, cond container.WaitCondition) (<-chan engine.WaitResult, error)
	List(ctx context.Context, opts engine.ListOptions) ([]container.Summary, error)
	Inspect(ctx context.Context, ref string, size bool) (container.InspectResponse, error)
	RequestedMAC(id string) string
	Top(ctx context.Context, ref, args string) (container.TopResponse, error)
	Update(ctx context.Context, ref string, req container.UpdateConfig) (warnings []string, err error)
}

// containerHandlers serves the lifecycle of containers.
type containerHandlers struct {
	engine  Containers
	unified bool // the host has only cgroup v2
}

func (h *containerHandlers) routes() []route {
	return []route{
		{"GET /containers/json", reads, listing, 0, h.list},
		{"POST /containers/create", writes, slow, huge, h.create},
		{"POST /containers/prune", writes, slow, 0, h.prune},
		{"GET /containers/{id}/json", reads, quick, 0, h.inspect},
		{"GET /containers/{id}/top", reads, quick, 0, h.top},
		{"POST /containers/{id}/start", writes, slow, 0, h.start},
		{"POST /containers/{id}/stop", writes, slow, 0, h.stop},
		{"POST /containers/{id}/restart", writes, slow, 0, h.restart},
		{"POST /containers/{id}/kill", writes, slow, 0, h.kill},
		{"POST /containers/{id}/pause", writes, slow, 0, h.pause},
		{"POST /containers/{id}/unpause", writes, slow, 0, h.unpause},
		{"POST /containers/{id}/rename", writes, slow, 0, h.rename},
		{"POST /containers/{id}/resize", writes, slow, 0, h.resize},
		{"POST /containers/{id}/wait", reads, streaming, 0, h.wait},
		{"POST /containers/{id}/update", writes, slow, spec, h.update},
		{"DELETE /containers/{id}", writes, slow, 0, h.remove},
	}
}

func (h *containerHandlers) list(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	filters, err := knownFilters(r, filters.Containers)
	if err != nil {
		return err
	}
	opts := engine.ListOptions{All: boolParam(q, "all"), Size: boolParam(q, "size"), Filters: filters}
	if limit, err := intParam(q, "limit"); err != nil {
		return err
	} else if limit != nil {
		opts.Limit = *limit
	}
	for _, key := range []string{"since", "before"} { // clients older than 1.24 send them outside filters
		if v := q.Get(key); v != "" {
			if opts.Filters == nil {
				opts.Filters = map[string]map[string]bool{}
			}
			opts.Filters[key] = map[string]bool{v: true}
		}
	}
	if err := rightsOf(r).Filters(r.Context(), opts.Filters); err != nil {
		return err
	}
	limit := opts.Limit
	if rightsOf(r).Limited() {
		opts.Limit = 0 // the limit counts only the client's own containers, so it is applied below
	}
	list, err := h.engine.List(r.Context(), opts)
	if err != nil {
		return err
	}
	return writeAs(w, r, http.StatusOK, list, func(list []container.Summary) (any, error) {
		if limit > 0 && len(list) > limit {
			list = list[:limit]
		}
		return legacyContainers(r, orEmpty(list)), nil
	})
}

func (h *containerHandlers) create(w http.ResponseWriter, r *http.Request) error {
	var req createRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	if req.Config == nil {
		return errs.Invalidf("config cannot be empty in order to create a container")
	}
	if req.HostConfig == nil {
		req.HostConfig = &container.HostConfig{}
	}
	platform, err := platformParam(r.URL.Query())
	if err != nil {
		return err
	}
	if req.HostConfig.NetworkMode == "" {
		req.HostConfig.NetworkMode = "default"
	}
	warnings, err := req.upgrade(r, h.unified)
	if err != nil {
		return err
	}
	resp, err := h.engine.Create(r.Context(), engine.CreateRequest{
		Name:     r.URL.Query().Get("name"),
		Request:  req.CreateRequest,
		Platform: platform,
		Origin:   rightsOf(r).Origin(),
	})
	if err != nil {
		return err
	}
	resp.Warnings = orEmpty(append(warnings, resp.Warnings...))
	return writeJSON(w, r, http.StatusCreated, resp)
}

func (h *containerHandlers) inspect(w http.ResponseWriter, r *http.Request) error {
	c, err := h.engine.Inspect(r.Context(), r.PathValue("id"), boolParam(r.URL.Query(), "size"))
	if err != nil {
		return err
	}
	if apiBefore(r, "1.48") {
		c.ImageManifestDescriptor = nil
	}
	if apiBefore(r, "1.45") {
		c.NetworkSettings = withShortIDs(c)
	}
	if apiBefore(r, "1.52") {
		return writeAs(w, r, http.StatusOK, c, func(c container.InspectResponse) (any, error) {
			return legacyContainer(c, h.engine.RequestedMAC(c.ID))
		})
	}
	return writeJSON(w, r, http.StatusOK, c)
}

// start answers 304 if the container is running.
func (h *containerHandlers) start(w http.ResponseWriter, r *http.Request) error {
	c, err := h.engine.Inspect(r.Context(), r.PathValue("id"), false)
	if err != nil {
		return err
	}
	// The engine returns its own error for a paused container.
	if st := c.State; st != nil && !st.Paused && (st.Running || st.Restarting) {
		return errdefs.ErrNotModified
	}
	return noContent(w, h.engine.Start(r.Context(), r.PathValue("id")))
}

// stop answers 304 if the container is not running.
func (h *containerHandlers) stop(w http.ResponseWriter, r *http.Request) error {
	opts, err := stopOptions(r)
	if err != nil {
		return err
	}
	c, err := h.engine.Inspect(r.Context(), r.PathValue("id"), false)
	if err != nil {
		return err
	}
	if st := c.State; st == nil || !st.Running && !st.Paused && !st.Restarting {
		return errdefs.ErrNotModified
	}
	return noContent(w, h.engine.Stop(r.Context(), r.PathValue("id"), opts))
}

func (h *containerHandlers) restart(w http.ResponseWriter, r *http.Request) error {
	opts, err := stopOptions(r)
	if err != nil {
		return err
	}
	return noContent(w, h.engine.Restart(r.Context(), r.PathValue("id"), opts))
}

func stopOptions(r *http.Request) (engine.StopOptions, error) {
	t, err := intParam(r.URL.Query(), "t")
	return engine.StopOptions{Signal: r.URL.Query().Get("signal"), Timeout: t}, err
}

func (h *containerHandlers) kill(w http.ResponseWriter, r *http.Request) error {
	err := h.engine.Kill(r.Context(), r.PathValue("id"), r.URL.Query().Get("signal"))
	return noContent(w, err)
}

func (h *containerHandlers) pause(w http.ResponseWriter, r *http.Request) error {
	return noContent(w, h.engine.Pause(r.Context(), r.PathValue("id")))
}

func (h *containerHandlers) unpause(w http.ResponseWriter, r *http.Request) error {
	return noContent(w, h.engine.Unpause(r.Context(), r.PathValue("id")))
}

func (h *containerHandlers) rename(w http.ResponseWriter, r *http.Request) error {
	return noContent(w, h.engine.Rename(r.Context(), r.PathValue("id"), r.URL.Query().Get("name")))
}

func (h *containerHandlers) resize(w http.ResponseWriter, r *http.Request) error {
	height, width, err := terminalSize(r)
	if err != nil {
		return err
	}
	return h.engine.Resize(r.Context(), r.PathValue("id"), height, width)
}

// terminalSize reads the size of a terminal from the query.
func terminalSize(r *http.Request) (height, width uint32, err error) {
	h, err := strconv.ParseUint(r.URL.Query().Get("h"), 10, 32)
	if err != nil {
		return 0, 0, errs.Invalidf("invalid resize height %q", r.URL.Query().Get("h"))
	}
	w, err := strconv.ParseUint(r.URL.Query().Get("w"), 10, 32)
	if err != nil {
		return 0, 0, errs.Invalidf("invalid resize width %q", r.URL.Query().Get("w"))
	}
	return uint32(h), uint32(w), nil
}

func (h *containerHandlers) top(w http.ResponseWriter, r *http.Request) error {
	args := r.URL.Query().Get("ps_args")
	if rightsOf(r).Limited() {
		args = "" // options of ps can show environment variables, and other processes
	}
	top, err := h.engine.Top(r.Context(), r.PathValue("id"), args)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, top)
}

func (h *containerHandlers) remove(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	return noContent(w, h.engine.Remove(r.Context(), r.PathValue("id"), engine.RemoveOptions{
		Force: boolParam(q, "force"), Volumes: boolParam(q, "v"), Link: boolParam(q, "link"),
	}))
}

func (h *containerHandlers) prune(w http.ResponseWriter, r *http.Request) error {
	filters, err := knownFilters(r, filters.ContainersPrune)
	if err != nil {
		return err
	}
	protected, err := rightsOf(r).KeptContainers(r.Context())
	if err != nil {
		return err
	}
	report, err := h.engine.Prune(r.Context(), filters, protected)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, report)
}

// wait sends the header at once and the result when the container has exited, so that a
// client can wait first and then start the container.
func (h *containerHandlers) wait(w http.ResponseWriter, r *http.Request) error {
	cond := container.WaitCondition(r.URL.Query().Get("condition"))
	switch cond {
	case "":
		cond = container.WaitConditionNotRunning
	case container.WaitConditionNotRunning, container.WaitConditionNextExit, container.WaitConditionRemoved:
	default:
		return errs.Invalidf("invalid condition: %q", cond)
	}
	if apiBefore(r, "1.30") {
		cond = container.WaitConditionNotRunning
	}
	result, err := h.engine.Wait(r.Context(), r.PathValue("id"), cond)
	if err != nil {
		return err
	}
	// Clients older than 1.30 get the header only together with the result.
	var out flushWriter
	if !apiBefore(r, "1.30") {
		out = beginStream(w, "application/json")
	}
	var res engine.WaitResult
	select {
	case res = <-result:
	case <-r.Context().Done():
		return r.Context().Err()
	}
	answer := container.WaitResponse{StatusCode: int64(res.ExitCode)}
	if res.Err != "" {
		answer.Error = &container.WaitExitError{Message: res.Err}
	}
	if out.w == nil {
		return writeJSON(w, r, http.StatusOK, answer)
	}
	return out.line(answer)
}

func (h *containerHandlers) update(w http.ResponseWriter, r *http.Request) error {
	var req container.UpdateConfig
	if err := readJSON(r, &req); err != nil {
		return err
	}
	warnings, err := h.engine.Update(r.Context(), r.PathValue("id"), req)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, container.UpdateResponse{Warnings: orEmpty(warnings)})
}

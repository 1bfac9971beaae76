package httpapi

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	apibuild "github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/build"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Builds is the part of the builder that builds images.
type Builds interface {
	Build(ctx context.Context, version, id string, req build.Request, progress build.Progress) error
	Cancel(id string)
	Sealed(ctx context.Context, rights nodeapi.ImageRights, body io.Reader, progress func(json.RawMessage) error) (digest string, err error)
	Serve(ctx context.Context, conn net.Conn) error
	Session(ctx context.Context, conn net.Conn, headers map[string][]string) error
	Prune(ctx context.Context, opts build.PruneOptions) (apibuild.CachePruneReport, error)
}

// buildHandlers serves builds and their cache.
type buildHandlers struct {
	builds Builds
	log    *slog.Logger
}

func (h *buildHandlers) routes() []route {
	return []route{
		{"POST /build", writes, streaming, 0, h.build},
		{"POST /build/cancel", writes, slow, 0, h.cancel},
		{"POST /build/prune", writes, slow, 0, h.prune},
		{"POST /session", writes, streaming, 0, h.session},
		{"POST /grpc", writes, streaming, 0, h.grpc},
	}
}

// build builds an image from the context in the body, from a session or from a URL.
func (h *buildHandlers) build(w http.ResponseWriter, r *http.Request) error {
	req, err := buildRequest(r)
	if err != nil {
		return err
	}
	q := r.URL.Query()
	stream := &progressStream{w: w}
	err = h.builds.Build(r.Context(), q.Get("version"), q.Get("buildid"), req, func(m jsonstream.Message) error {
		if !stream.started() { // the client may still be sending the build context when the answer begins
			if err := http.NewResponseController(w).EnableFullDuplex(); err != nil {
				return err
			}
		}
		return stream.line(m)
	})
	if stream.out != nil {
		defer endBody(w, r)
	}
	var failed *jsonstream.Error
	if errors.As(err, &failed) {
		return stream.fail(failed)
	}
	return stream.finish(err)
}

// endBody reads the rest of a request's body after the answer has begun. If that were left to net/http, it would read
// while it already listens for the next request, and panic.
func endBody(w http.ResponseWriter, r *http.Request) {
	ctl := http.NewResponseController(w)
	ctl.SetReadDeadline(time.Now().Add(bodyTime))
	// A body that the builder has closed has been read completely too. A deadline in the past would then
	// cancel the context of all later requests on this connection.
	if _, err := io.CopyN(io.Discard, r.Body, maxIgnored); errors.Is(err, io.EOF) || errors.Is(err, http.ErrBodyReadAfterClose) {
		ctl.SetReadDeadline(time.Time{})
		return
	}
	ctl.SetReadDeadline(time.Unix(1, 0)) // more remains: a past deadline closes the connection after the answer
}

// buildRequest parses the options of a build from the query and the headers.
func buildRequest(r *http.Request) (build.Request, error) {
	q := r.URL.Query()
	req := build.Request{
		Tags: q["t"], Dockerfile: q.Get("dockerfile"), Target: q.Get("target"), Platform: q.Get("platform"),
		NoCache: boolParam(q, "nocache"), Pull: boolParam(q, "pull"), Quiet: boolParam(q, "q"),
		Network: q.Get("networkmode"), ExtraHosts: q["extrahosts"], Remote: q.Get("remote"), Session: q.Get("session"),
		Limits: map[string]string{}, Auth: registryConfigHeader(r), Body: r.Body,
	}
	for name, v := range map[string]any{
		"buildargs": &req.Args, "labels": &req.Labels, "cachefrom": &req.CacheFrom, "ulimits": &req.Ulimits, "outputs": &req.Outputs,
	} {
		if err := jsonParam(q, name, v); err != nil {
			return req, err
		}
	}
	req.ForceRemove = boolParam(q, "forcerm")
	req.KeepContainers = q.Get("rm") != "" && !boolParam(q, "rm") && !req.ForceRemove // rm defaults to true
	shm, err := intParam(q, "shmsize")
	if err != nil {
		return req, err
	}
	if shm != nil {
		req.ShmSize = int64(*shm)
	}
	for _, name := range []string{"memory", "memswap", "cpushares", "cpuperiod", "cpuquota", "cpusetcpus", "cpusetmems"} {
		if v := q.Get(name); v != "0" || strings.HasPrefix(name, "cpuset") { // 0 means no limit, but in a cpuset it is an index
			req.Limits[name] = v
		}
	}
	req.Limits["cgroup-parent"] = q.Get("cgroupparent")
	switch {
	case boolParam(q, "squash"):
		return req, errs.NotImplementedf("squashing the layers of a build is not built yet")
	case len(q["securityopt"]) > 0:
		return req, errs.NotImplementedf("security options of a build are not built yet")
	}
	return req, nil
}

// jsonParam decodes the JSON of a query parameter into v, if the parameter is set.
func jsonParam(q url.Values, name string, v any) error {
	raw := q.Get(name)
	if raw == "" {
		return nil
	}
	if n := countValues([]byte(raw)); n > maxFilters {
		return errs.Invalidf("%s: %d values are more than %d", name, n, maxFilters)
	}
	if err := json.Unmarshal([]byte(raw), v); err != nil {
		return errs.Invalidf("error reading %s: %v", name, err)
	}
	return nil
}

// registryConfigHeader decodes the credentials for all registries of the client. As in Docker, a
// header that cannot be decoded is ignored.
func registryConfigHeader(r *http.Request) map[string]registry.AuthConfig {
	var all map[string]registry.AuthConfig
	raw := r.Header.Get("X-Registry-Config")
	if json.NewDecoder(base64.NewDecoder(base64.URLEncoding, bytes.NewBufferString(raw))).Decode(&all) != nil {
		return nil
	}
	return all
}

func (h *buildHandlers) cancel(w http.ResponseWriter, r *http.Request) error {
	id := r.URL.Query().Get("id")
	if id == "" {
		return errs.Invalidf("build ID not provided")
	}
	h.builds.Cancel(id)
	w.WriteHeader(http.StatusOK)
	return nil
}

// prune deletes unused build cache.
func (h *buildHandlers) prune(w http.ResponseWriter, r *http.Request) error {
	f, err := knownFilters(r, filters.BuildPrune)
	if err != nil {
		return err
	}
	q := r.URL.Query()
	opts := build.PruneOptions{All: boolParam(q, "all")}
	for name, to := range map[string]*int64{
		"keep-storage": &opts.ReservedSpace, "reserved-space": &opts.ReservedSpace, "max-used-space": &opts.MaxUsedSpace, "min-free-space": &opts.MinFreeSpace,
	} {
		n, err := intParam(q, name)
		if err != nil {
			return err
		}
		if n != nil {
			*to = int64(*n)
		}
	}
	if len(f["label"]) > 0 { // `system prune` sends it; no cache has a label
		return writeJSON(w, r, http.StatusOK, apibuild.CachePruneReport{})
	}
	delete(f, "label!") // it matches all cache, which has no labels
	var conditions []string
	for key, values := range f {
		if len(values) != 1 {
			return errs.Invalidf("filters expect only one value")
		}
		for v := range values {
			switch key {
			case "until", "unused-for":
				since, err := parseTime(key, v)
				if err != nil {
					return err
				}
				opts.KeepDuration = time.Since(since)
			default:
				if c := build.CacheFilter(key, v); c != "" {
					conditions = append(conditions, c)
				}
			}
		}
	}
	if len(conditions) > 0 {
		opts.Filter = []string{strings.Join(conditions, ",")} // BuildKit ANDs with commas, and ORs the list
	}
	report, err := h.builds.Prune(r.Context(), opts)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, report)
}

// session serves the connection on which a build requests files from its client.
func (h *buildHandlers) session(w http.ResponseWriter, r *http.Request) error {
	conn, err := upgradeHTTP2(w, r)
	if err != nil {
		return err
	}
	h.logEnd(r, h.builds.Session(r.Context(), conn, r.Header))
	return nil
}

// grpc serves BuildKit's own API.
func (h *buildHandlers) grpc(w http.ResponseWriter, r *http.Request) error {
	conn, err := upgradeHTTP2(w, r)
	if err != nil {
		return err
	}
	h.logEnd(r, h.builds.Serve(r.Context(), conn))
	return nil
}

// logEnd logs why a hijacked connection ended: there is no answer that could contain the error.
func (h *buildHandlers) logEnd(r *http.Request, err error) {
	if err != nil && r.Context().Err() == nil {
		h.log.Debug("build connection ended", "path", r.URL.Path, "err", err)
	}
}

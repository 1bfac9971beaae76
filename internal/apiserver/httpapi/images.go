package httpapi

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	imagestore "github.com/skep-dev/skep/internal/node/image"
)

// Images is the part of the image store that manages images.
type Images interface {
	Pull(ctx context.Context, ref string, platform *ocispec.Platform, auth *registry.AuthConfig, progress imagestore.Progress) error
	PullAll(ctx context.Context, ref string, platform *ocispec.Platform, auth *registry.AuthConfig, progress imagestore.Progress) error
	Push(ctx context.Context, ref string, platform *ocispec.Platform, auth *registry.AuthConfig, progress imagestore.Progress) error
	Load(ctx context.Context, tar io.Reader, progress imagestore.Progress, only ...ocispec.Platform) error
	Save(ctx context.Context, refs []string, w io.Writer, only ...ocispec.Platform) error
	Import(ctx context.Context, tar io.Reader, ref, message string, changes []string, platform *ocispec.Platform) (id string, err error)
	Fetch(ctx context.Context, address string, progress imagestore.Progress) (io.ReadCloser, error)
	Tag(ctx context.Context, ref, target string) error
	List(ctx context.Context, opts imagestore.ListOptions) ([]image.Summary, error)
	Inspect(ctx context.Context, ref string, opts imagestore.InspectOptions) (imagestore.Inspected, error)
	Attestations(ctx context.Context, ref string, opts imagestore.AttestationOptions) ([]image.AttestationStatement, error)
	History(ctx context.Context, ref string, platform *ocispec.Platform) ([]image.HistoryResponseItem, error)
	Remove(ctx context.Context, ref string, force, prune bool) ([]image.DeleteResponse, error)
	RemovePlatforms(ctx context.Context, ref string, which []ocispec.Platform, force bool) ([]image.DeleteResponse, error)
	Prune(ctx context.Context, all bool, match func(labels map[string]string, created int64) bool) (image.PruneReport, error)
}

// imageHandlers serves the images of this host.
type imageHandlers struct{ images Images }

func (h *imageHandlers) routes() []route {
	return []route{
		{"GET /images/json", reads, listing, 0, h.list},
		{"GET /images/get", reads, streaming, 0, h.saveSeveral},
		{"POST /images/create", writes, streaming, 0, h.create},
		{"POST /images/load", writes, streaming, 0, h.load},
		{"POST /images/prune", writes, slow, 0, h.prune},
		{"GET /images/{name...}/json", reads, quick, 0, h.inspect},
		{"GET /images/{name...}/history", reads, quick, 0, h.history},
		{"GET /images/{name...}/get", reads, streaming, 0, h.saveOne},
		{"GET /images/{name...}/attestations", reads, quick, 0, h.attestations},
		{"POST /images/{name...}/tag", writes, slow, 0, h.tag},
		{"POST /images/{name...}/push", writes, streaming, 0, h.push},
		{"DELETE /images/{name...}", writes, slow, 0, h.remove},
	}
}

func (h *imageHandlers) list(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	filters, err := knownFilters(r, filters.Images)
	if err != nil {
		return err
	}
	if name := q.Get("filter"); name != "" { // clients older than 1.41 send it outside filters
		if filters == nil {
			filters = map[string]map[string]bool{}
		}
		filters["reference"] = map[string]bool{name: true}
	}
	list, err := h.images.List(r.Context(), imagestore.ListOptions{
		All: boolParam(q, "all"), SharedSize: boolParam(q, "shared-size"), Manifests: boolParam(q, "manifests") && !apiBefore(r, "1.47"), Filters: filters,
	})
	if err != nil {
		return err
	}
	return writeAs(w, r, http.StatusOK, orEmpty(list), func(list []image.Summary) (any, error) { return legacyImages(r, list) })
}

func (h *imageHandlers) inspect(w http.ResponseWriter, r *http.Request) error {
	platform, err := platformParam(r.URL.Query())
	if err != nil {
		return err
	}
	manifests := boolParam(r.URL.Query(), "manifests")
	if manifests && platform != nil {
		return errs.Invalidf("conflicting options: manifests and platform options cannot both be set")
	}
	img, err := h.images.Inspect(r.Context(), r.PathValue("name"), imagestore.InspectOptions{Manifests: manifests && !apiBefore(r, "1.48"), Platform: platform})
	if err != nil {
		return err
	}
	return writeAs(w, r, http.StatusOK, img.InspectResponse, func(shown image.InspectResponse) (any, error) {
		// shown lacks what the client may not see, so it replaces the original for all versions.
		if img.InspectResponse = shown; apiBefore(r, "1.52") {
			return legacyImage(r, img)
		}
		img.GraphDriver = nil
		return img, nil
	})
}

func (h *imageHandlers) history(w http.ResponseWriter, r *http.Request) error {
	platform, err := platformParam(r.URL.Query())
	if err != nil {
		return err
	}
	history, err := h.images.History(r.Context(), r.PathValue("name"), platform)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, orEmpty(history))
}

// attestations lists the attestations of an image for one platform.
func (h *imageHandlers) attestations(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	if len(q["platform"]) > 1 {
		return errs.Invalidf("only one platform value is currently supported")
	}
	platform, err := platformParam(q)
	if err != nil {
		return err
	}
	types := slices.DeleteFunc(q["type"], func(t string) bool { return strings.TrimSpace(t) == "" })
	all, err := h.images.Attestations(r.Context(), r.PathValue("name"), imagestore.AttestationOptions{Platform: platform, Types: types, Statements: boolParam(q, "statement")})
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, orEmpty(all))
}

func (h *imageHandlers) tag(w http.ResponseWriter, r *http.Request) error {
	target := joinTag(r.URL.Query().Get("repo"), r.URL.Query().Get("tag"))
	if err := h.images.Tag(r.Context(), r.PathValue("name"), target); err != nil {
		return err
	}
	w.WriteHeader(http.StatusCreated)
	return nil
}

// joinTag joins a name with a tag or digest, which the API sends as separate parameters.
func joinTag(name, tag string) string {
	switch {
	case tag == "":
		return name
	case strings.Contains(tag, ":"):
		return name + "@" + tag
	}
	return name + ":" + tag
}

func (h *imageHandlers) remove(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	name := r.PathValue("name")
	if strings.TrimSpace(name) == "" {
		return errs.Invalidf("image name cannot be blank")
	}
	only, err := platformsParam(q, "platforms")
	if err != nil {
		return err
	}
	if len(only) > 0 {
		removed, err := h.images.RemovePlatforms(protectLocalTags(r), name, only, boolParam(q, "force"))
		if err != nil {
			return err
		}
		return writeJSON(w, r, http.StatusOK, removed)
	}
	removed, err := h.images.Remove(protectLocalTags(r), name, boolParam(q, "force"), !boolParam(q, "noprune"))
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, orEmpty(removed))
}

func (h *imageHandlers) prune(w http.ResponseWriter, r *http.Request) error {
	filters, err := knownFilters(r, filters.ImagesPrune)
	if err != nil {
		return err
	}
	dangling, err := boolFilter(filters, "dangling", true)
	if err != nil {
		return err
	}
	matches, err := pruneFilter(filters)
	if err != nil {
		return err
	}
	report, err := h.images.Prune(protectLocalTags(r), !dangling, matches)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, report)
}

// protectLocalTags returns the context of a request. For a client below admin, tags that were built, loaded or set on
// this host can be neither replaced nor removed with it, since only admins can make them.
func protectLocalTags(r *http.Request) context.Context {
	if id := access.Of(r.Context()); id != nil && id.Role != cluster.RoleAdmin {
		return imagestore.KeepLocal(r.Context())
	}
	return r.Context()
}

// create pulls an image, or imports one from the body or from a URL.
func (h *imageHandlers) create(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	platform, err := platformParam(q)
	if err != nil {
		return err
	}
	stream := &progressStream{w: w}
	if from := q.Get("fromImage"); from != "" {
		ref := joinTag(strings.TrimSpace(from), q.Get("tag"))
		// A name with neither a tag nor a digest means all tags of the repository.
		if ref == from && !strings.Contains(from[strings.LastIndexByte(from, '/')+1:], ":") && !strings.Contains(from, "@") {
			return stream.finish(h.images.PullAll(protectLocalTags(r), ref, platform, authHeader(r), stream.progress))
		}
		return stream.finish(h.images.Pull(protectLocalTags(r), ref, platform, authHeader(r), stream.progress))
	}
	src := q.Get("fromSrc")
	if src == "" {
		return errs.Invalidf("fromImage or fromSrc must be given")
	}
	if err := rightsOf(r).Refuse("importing an image"); err != nil {
		return err
	}
	return stream.finish(h.importFrom(r, src, platform, stream.progress))
}

// importFrom creates an image from an archive: the request's body if src is "-", otherwise the
// file at that URL.
func (h *imageHandlers) importFrom(r *http.Request, src string, platform *ocispec.Platform, progress imagestore.Progress) error {
	tar := r.Body
	if src != "-" {
		var err error
		if tar, err = h.images.Fetch(r.Context(), src, progress); err != nil {
			return err
		}
		defer tar.Close()
	}
	q := r.URL.Query()
	ref := q.Get("repo")
	if ref != "" {
		ref = joinTag(ref, q.Get("tag"))
	}
	id, err := h.images.Import(r.Context(), tar, ref, q.Get("message"), q["changes"], platform)
	if err == nil {
		progress(jsonstream.Message{Status: id})
	}
	return err
}

func (h *imageHandlers) push(w http.ResponseWriter, r *http.Request) error {
	platform, err := platformParam(r.URL.Query())
	if err != nil {
		return err
	}
	stream := &progressStream{w: w}
	ref := joinTag(r.PathValue("name"), r.URL.Query().Get("tag"))
	return stream.finish(h.images.Push(withoutNodeRights(r.WithContext(protectLocalTags(r))), ref, platform, authHeader(r), stream.progress))
}

func (h *imageHandlers) load(w http.ResponseWriter, r *http.Request) error {
	only, err := platformsParam(r.URL.Query(), "platform")
	if err != nil {
		return err
	}
	stream := &progressStream{w: w}
	quiet := boolParam(r.URL.Query(), "quiet")
	err = h.images.Load(r.Context(), r.Body, func(m jsonstream.Message) {
		if quiet && m.Progress != nil {
			return
		}
		stream.progress(m)
	}, only...)
	if err != nil { // Docker sends it in the stream, even as the first line
		return stream.fail(&jsonstream.Error{Message: err.Error()})
	}
	return stream.finish(nil)
}

func (h *imageHandlers) saveOne(w http.ResponseWriter, r *http.Request) error {
	return h.save(w, r, []string{r.PathValue("name")})
}

func (h *imageHandlers) saveSeveral(w http.ResponseWriter, r *http.Request) error {
	return h.save(w, r, r.URL.Query()["names"])
}

func (h *imageHandlers) save(w http.ResponseWriter, r *http.Request, names []string) error {
	only, err := platformsParam(r.URL.Query(), "platform")
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/x-tar")
	return endArchive(h.images.Save(r.Context(), names, w, only...))
}

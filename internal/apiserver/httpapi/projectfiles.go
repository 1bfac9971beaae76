package httpapi

import (
	"net/http"
	"path"
	"regexp"
	"slices"
	"strconv"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// projectHandlers serves the files that deploys of Compose projects ship.
type projectHandlers struct {
	images func() (SwarmImages, error)
	disks  Disks
}

func (h *projectHandlers) routes() []route {
	return []route{
		{"GET /skep/files/{name}", reads, slow, 0, h.find},
		{"PUT /skep/files/{name}", writes, streaming, 0, h.upload},
		{"POST /skep/paths", reads, slow, spec, h.findPaths}, // calls all nodes
	}
}

// maxFilesLayer leaves room for the headers of the files in their tar.
const maxFilesLayer = 2 * cluster.MaxFilesSize

var stackName = regexp.MustCompile(`^\w[\w.-]{0,127}$`)

// files returns the files that a request is about, and their store.
func (h *projectHandlers) files(r *http.Request) (f imageref.Files, images SwarmImages, err error) {
	f.Stack, f.Layer = r.PathValue("name"), digest.Digest(r.URL.Query().Get("layer"))
	if err := rightsOf(r).PermitFiles(r.Context(), f.Stack); err != nil {
		return f, nil, err
	}
	f.Size, err = strconv.ParseInt(r.URL.Query().Get("size"), 10, 64)
	switch {
	case !stackName.MatchString(f.Stack):
		return f, nil, errs.Invalidf("invalid stack name %.200q", f.Stack)
	case err != nil || f.Size <= 0 || f.Size > maxFilesLayer || f.Layer.Validate() != nil:
		return f, nil, errs.Invalidf("layer and size must be the digest and the size of a tar with at most 1 GB of files")
	}
	images, err = h.images()
	return f, images, err
}

func (h *projectHandlers) find(w http.ResponseWriter, r *http.Request) error {
	f, images, err := h.files(r)
	if err != nil {
		return err
	}
	switch has, err := images.HasFiles(r.Context(), f); {
	case err != nil:
		return err
	case !has:
		return errs.NotFoundf("the swarm does not have these files")
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (h *projectHandlers) upload(w http.ResponseWriter, r *http.Request) error {
	f, images, err := h.files(r)
	if err != nil {
		return err
	}
	if err := images.AddFiles(r.Context(), f, r.Body, rightsOf(r).Limited()); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (h *projectHandlers) findPaths(w http.ResponseWriter, r *http.Request) error {
	var req struct{ Paths []string }
	if err := readJSON(r, &req); err != nil {
		return err
	}
	// No node has a path of Windows.
	paths := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(req.Paths))), func(p string) bool { return !path.IsAbs(p) })
	all, err := h.disks.Disks(r.Context(), nodeapi.DiskQuery{Paths: paths})
	if err != nil {
		return err
	}
	nodes := map[string][]string{}
	for _, d := range all {
		if len(d.Exists) != len(paths) {
			nodes[""] = append(nodes[""], d.Hostname)
			continue
		}
		for i, p := range paths {
			if d.Exists[i] {
				nodes[p] = append(nodes[p], d.Hostname)
			}
		}
	}
	return writeJSON(w, r, http.StatusOK, nodes)
}

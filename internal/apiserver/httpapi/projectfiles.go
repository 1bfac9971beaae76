package httpapi

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/api/filelist"
	"github.com/skep-dev/skep/internal/apiserver/access"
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

// LayeredFiles is the part of SwarmImages for folders that are shipped as their changes. *share.Service implements it.
type LayeredFiles interface {
	DescribeFiles(ctx context.Context, q filelist.Query) (filelist.Answer, error)
	AddChanges(ctx context.Context, f imageref.Files, base digest.Digest, layer io.Reader, limited bool) error
}

func (h *projectHandlers) routes() []route {
	return []route{
		{"GET /skep/files/{name}", reads, slow, 0, h.find},
		{"GET /skep/files/{name}/list", reads, streaming, 0, h.list}, // it may first fetch the files from another node
		{"PUT /skep/files/{name}", writes, streaming, 0, h.upload},
		{"POST /skep/paths", reads, slow, spec, h.findPaths}, // calls all nodes
	}
}

var stackName = regexp.MustCompile(`^\w[\w.-]{0,127}$`)

// stackOf returns the stack whose files a request is about, if the client may use them.
func (h *projectHandlers) stackOf(r *http.Request) (string, error) {
	stack := r.PathValue("name")
	if err := rightsOf(r).PermitFiles(r.Context(), stack); err != nil {
		return "", err
	}
	if !stackName.MatchString(stack) {
		return "", errs.Invalidf("invalid stack name %.200q", stack)
	}
	return stack, nil
}

// files returns the files that a request is about, and their store.
func (h *projectHandlers) files(r *http.Request) (imageref.Files, SwarmImages, error) {
	stack, err := h.stackOf(r)
	if err != nil {
		return imageref.Files{}, nil, err
	}
	layers, err := parseLayers(r.URL.Query())
	if err != nil {
		return imageref.Files{}, nil, err
	}

	images, err := h.images()
	return imageref.FilesOf(stack, layers), images, err
}

// parseLayers reads the parameters layer and size, which are repeated for each layer, the lowest first.
func parseLayers(query url.Values) ([]imageref.Layer, error) {
	digests, sizes := query["layer"], query["size"]
	invalid := errs.Invalidf("layer and size must be the digest and the size of a tar with at most 1 GB of files")
	if len(digests) == 0 || len(digests) != len(sizes) {
		return nil, invalid
	}
	if len(digests) > cluster.MaxFilesLayers {
		return nil, errs.Invalidf("shipped files can have at most %d layers", cluster.MaxFilesLayers)
	}

	var layers []imageref.Layer
	room := int64(cluster.MaxFilesArchives)
	for i, text := range digests {
		id, digestErr := digest.Parse(text)
		size, sizeErr := strconv.ParseInt(sizes[i], 10, 64)
		if fits := size > 0 && size <= room; digestErr != nil || sizeErr != nil || !fits {
			return nil, invalid
		}

		room -= size
		layers = append(layers, imageref.Layer{Digest: id, Size: size})
	}

	return layers, nil
}

// layered returns the store for files with several layers.
func (h *projectHandlers) layered() (LayeredFiles, error) {
	images, err := h.images()
	if err != nil {
		return nil, err
	}
	layered, ok := images.(LayeredFiles)
	if !ok {
		return nil, errs.NotImplementedf("this daemon stores only whole folders")
	}

	return layered, nil
}

func (h *projectHandlers) list(w http.ResponseWriter, r *http.Request) error {
	stack, err := h.stackOf(r)
	if err != nil {
		return err
	}

	query := r.URL.Query()
	q := filelist.Query{Stack: stack, Groups: strings.Split(query.Get("groups"), ",")}
	if q.Image, err = digest.Parse(query.Get("image")); err != nil {
		return errs.Invalidf("image must be the id of shipped files")
	}
	if q.Keep, err = strconv.Atoi(cmp.Or(query.Get("keep"), "0")); err != nil || q.Keep < 0 {
		return errs.Invalidf("keep must be a number of layers")
	}
	if !filelist.ValidGroups(q.Groups) {
		return errs.Invalidf("groups must be at most %d hexadecimal prefixes of one length, in ascending order", filelist.MaxGroups)
	}

	store, err := h.layered()
	if err != nil {
		return err
	}
	answer, err := store.DescribeFiles(r.Context(), q)
	if err != nil {
		return err
	}

	return writeJSON(w, r, http.StatusOK, access.Public{Value: answer}) // stackOf has checked the client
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

	if len(f.Below) == 0 {
		err = images.AddFiles(r.Context(), f, r.Body, rightsOf(r).Limited())
	} else {
		err = h.uploadChanges(r, f)
	}
	if err != nil {
		return err
	}

	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (h *projectHandlers) uploadChanges(r *http.Request, f imageref.Files) error {
	base, err := digest.Parse(r.URL.Query().Get("base"))
	if err != nil {
		return errs.Invalidf("base must be the id of shipped files that have the lower layers")
	}

	store, err := h.layered()
	if err != nil {
		return err
	}
	return store.AddChanges(r.Context(), f, base, r.Body, rightsOf(r).Limited())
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

package httpapi

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/errs"
)

// Volumes is the part of the volume store that manages the volumes of this host.
type Volumes interface {
	Create(ctx context.Context, req volume.CreateRequest) (volume.Volume, error)
	Inspect(ctx context.Context, name string) (volume.Volume, error)
	List(ctx context.Context, filters map[string]map[string]bool) (volume.ListResponse, error)
	Remove(ctx context.Context, name string, force bool) error
	Prune(ctx context.Context, filters map[string]map[string]bool, keep []string) (volume.PruneReport, error)
	Usage(ctx context.Context) (*volume.DiskUsage, error)
}

// ClusterVolumes contains the volumes of the swarm, which CSI plugins provide.
type ClusterVolumes interface {
	List(ctx context.Context) ([]volume.Volume, error)
	Get(ctx context.Context, ref string) (volume.Volume, error)
	Create(ctx context.Context, req volume.CreateRequest) (volume.Volume, error)
	Update(ctx context.Context, ref string, version uint64, spec *volume.ClusterVolumeSpec) error
	Remove(ctx context.Context, ref string, force bool) error
}

// clusterVolumesVersion is the first version of the API with cluster volumes. Managers list them with
// the volumes of their host, which have precedence if names are equal.
const clusterVolumesVersion = "1.42"

// volumeHandlers serves volumes.
type volumeHandlers struct {
	volumes Volumes
	control func() (ClusterVolumes, error)
	swarm   func(context.Context) swarm.Info
}

func (h *volumeHandlers) routes() []route {
	return []route{
		{"GET /volumes", reads, listing, 0, h.list},
		{"POST /volumes/create", writes, slow, spec, h.create},
		{"POST /volumes/prune", writes, slow, 0, h.prune},
		{"GET /volumes/{name...}", reads, slow, 0, h.inspect}, // may call a plugin, whose volumes may be named as paths
		{"DELETE /volumes/{name...}", writes, slow, 0, h.remove},
		{"PUT /volumes/{name}", writes, slow, spec, h.update},
	}
}

func (h *volumeHandlers) list(w http.ResponseWriter, r *http.Request) error {
	filters, err := knownFilters(r, filters.Volumes)
	if err != nil {
		return err
	}
	list, err := h.volumes.List(r.Context(), filters)
	if err != nil {
		return err
	}
	if !apiBefore(r, clusterVolumesVersion) {
		all, err := h.clusterVolumes(r.Context())
		if errdefs.IsUnavailable(err) { // still list the volumes of the host
			list.Warnings = append(list.Warnings, "the swarm's volumes are missing: "+err.Error())
		} else if err != nil {
			return err
		}
		for _, v := range all {
			if matchClusterVolume(filters, &v) {
				list.Volumes = append(list.Volumes, v)
			}
		}
	}
	list.Volumes = orEmpty(list.Volumes)
	return writeJSON(w, r, http.StatusOK, list)
}

// clusterVolumes lists the volumes of the swarm. Hosts that are not managers have none.
func (h *volumeHandlers) clusterVolumes(ctx context.Context) ([]volume.Volume, error) {
	c, err := h.control()
	if err == nil {
		return c.List(ctx)
	}
	if h.mayBeManager(ctx) {
		return nil, err
	}
	return nil, nil
}

// mayBeManager reports whether this node is a manager or may turn out to be one, and so must not deny a cluster volume.
func (h *volumeHandlers) mayBeManager(ctx context.Context) bool {
	m := h.swarm(ctx)
	return m.ControlAvailable || m.LocalNodeState == swarm.LocalNodeStatePending
}

// matchClusterVolume reports whether a cluster volume passes the filters of a list.
func matchClusterVolume(f filters.Filters, v *volume.Volume) bool {
	unused := len(v.ClusterVolume.PublishStatus) == 0
	dangling, _ := boolFilter(f, "dangling", unused) // the list of local volumes has refused invalid values
	return filters.Exact(f, "driver", v.Driver) && filters.Labels(f, "label", v.Labels) && dangling == unused &&
		(len(f["name"]) == 0 || slices.ContainsFunc(slices.Collect(maps.Keys(f["name"])), func(part string) bool { return strings.Contains(v.Name, part) }))
}

func (h *volumeHandlers) create(w http.ResponseWriter, r *http.Request) error {
	var req volume.CreateRequest
	if err := readOptionalJSON(r, &req); err != nil {
		return err
	}
	create := h.volumes.Create
	if req.ClusterVolumeSpec != nil {
		c, err := h.control()
		if err != nil {
			return err
		}
		create = c.Create
	}
	v, err := create(r.Context(), req)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusCreated, v)
}

func (h *volumeHandlers) inspect(w http.ResponseWriter, r *http.Request) error {
	v, err := h.volumes.Inspect(r.Context(), r.PathValue("name"))
	if errdefs.IsNotFound(err) && !apiBefore(r, clusterVolumesVersion) {
		if c, unavailable := h.control(); unavailable == nil {
			if clusterVolume, clusterErr := c.Get(r.Context(), r.PathValue("name")); !errdefs.IsNotFound(clusterErr) {
				v, err = clusterVolume, clusterErr
			}
		} else if h.mayBeManager(r.Context()) {
			err = unavailable
		}
	}
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, v)
}

func (h *volumeHandlers) remove(w http.ResponseWriter, r *http.Request) error {
	name, force := r.PathValue("name"), boolParam(r.URL.Query(), "force")
	// A manager removes a cluster volume only if this host has no volume of that name.
	c, unavailable := h.control()
	if !apiBefore(r, clusterVolumesVersion) && (unavailable == nil || h.mayBeManager(r.Context())) {
		if _, err := h.volumes.Inspect(r.Context(), name); errdefs.IsNotFound(err) {
			if unavailable != nil {
				return unavailable
			}
			if err := c.Remove(r.Context(), name, force); !errdefs.IsNotFound(err) {
				return noContent(w, err)
			}
		}
	}
	return noContent(w, h.volumes.Remove(r.Context(), name, force))
}

// volumeUpdate is the request that changes the availability of a cluster volume.
type volumeUpdate struct{ Spec *volume.ClusterVolumeSpec }

func (h *volumeHandlers) update(w http.ResponseWriter, r *http.Request) error {
	var req volumeUpdate
	if err := readJSON(r, &req); err != nil {
		return err
	}
	c, err := h.control()
	if err != nil {
		return errs.Unavailablef("volume update only valid for cluster volumes, but swarm is unavailable")
	}
	version, err := versionParam(r, "swarm object")
	if err != nil {
		return err
	}
	return c.Update(r.Context(), r.PathValue("name"), version, req.Spec)
}

// prune deletes the volumes that no container uses. Since 1.42 it keeps named ones unless the filter
// "all" is set.
func (h *volumeHandlers) prune(w http.ResponseWriter, r *http.Request) error {
	filters, err := knownFilters(r, filters.VolumesPrune)
	if err != nil {
		return err
	}
	if _, set := filters["all"]; !set && apiBefore(r, "1.42") {
		if filters == nil {
			filters = map[string]map[string]bool{}
		}
		filters["all"] = map[string]bool{"true": true}
	}
	protected, err := rightsOf(r).KeptVolumes(r.Context())
	if err != nil {
		return err
	}
	report, err := h.volumes.Prune(r.Context(), filters, protected)
	if err != nil {
		return err
	}
	report.VolumesDeleted = orEmpty(report.VolumesDeleted)
	return writeJSON(w, r, http.StatusOK, report)
}

// pruneFilter returns a function that applies prune's filters label, label! and until to the labels and
// the creation time of an object, in seconds. The time is 0 if the object has none.
func pruneFilter(f filters.Filters) (func(labels map[string]string, created int64) bool, error) {
	var until time.Time
	for v := range f["until"] {
		t, err := parseTime("until", v)
		if err != nil {
			return nil, err
		}
		until = t
	}
	return func(labels map[string]string, created int64) bool {
		return (until.IsZero() || time.Unix(created, 0).Before(until)) && filters.MatchesPrune(f, labels)
	}, nil
}

package httpapi

import (
	"context"
	"net/http"

	apibuild "github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

// usageHandlers serves the disk usage of containers, images, volumes and the build cache.
type usageHandlers struct {
	containers interface {
		List(ctx context.Context, opts engine.ListOptions) ([]container.Summary, error)
	}
	images interface {
		Usage(ctx context.Context) (*image.DiskUsage, error)
	}
	volumes interface {
		Usage(ctx context.Context) (*volume.DiskUsage, error)
	}
	builds interface {
		DiskUsage(ctx context.Context) (apibuild.DiskUsage, error)
	}
}

func (h *usageHandlers) routes() []route {
	return []route{{"GET /system/df", reads, listing, 0, h.usage}}
}

// usage answers in the format of the client's version: totals for each kind of object since 1.52,
// lists up to 1.52.
func (h *usageHandlers) usage(w http.ResponseWriter, r *http.Request) error {
	want := map[string]bool{}
	for _, t := range r.URL.Query()["type"] {
		switch system.DiskUsageObject(t) {
		case system.ContainerObject, system.ImageObject, system.VolumeObject, system.BuildCacheObject:
			want[t] = true
		default:
			return errs.Invalidf("unknown object type: %s", t)
		}
	}
	all := len(want) == 0
	var du system.DiskUsage
	var err error
	if all || want[string(system.ContainerObject)] {
		if du.ContainerUsage, err = h.containerUsage(r.Context()); err != nil {
			return err
		}
	}
	if all || want[string(system.ImageObject)] {
		if du.ImageUsage, err = h.images.Usage(r.Context()); err != nil {
			return err
		}
	}
	if all || want[string(system.VolumeObject)] {
		if du.VolumeUsage, err = h.volumes.Usage(r.Context()); err != nil {
			return err
		}
	}
	if all || want[string(system.BuildCacheObject)] {
		cache, err := h.builds.DiskUsage(r.Context())
		if err != nil {
			return err
		}
		du.BuildCacheUsage = &cache
	}
	return writeAs(w, r, http.StatusOK, du, func(du system.DiskUsage) (any, error) {
		switch {
		case apiBefore(r, "1.52"):
			return legacyUsage(du), nil
		case boolParam(r.URL.Query(), "verbose"):
			return du, nil
		}
		return patchJSON(du, legacyUsage(du)) // clients that send no version may expect the old fields
	})
}

func (h *usageHandlers) containerUsage(ctx context.Context) (*container.DiskUsage, error) {
	list, err := h.containers.List(ctx, engine.ListOptions{All: true, Size: true})
	if err != nil {
		return nil, err
	}
	u := &container.DiskUsage{Items: list, TotalCount: int64(len(list))}
	for i, c := range list {
		list[i].ImageManifestDescriptor = nil
		u.TotalSize += c.SizeRw
		switch c.State {
		case container.StateRunning, container.StatePaused, container.StateRestarting:
			u.ActiveCount++
		default:
			u.Reclaimable += c.SizeRw
		}
	}
	return u, nil
}

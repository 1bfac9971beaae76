package reclaim

import (
	"context"

	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/keptlog"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Details returns what takes the space of the node. It reads all directories of containers and volumes.
func (s *Stores) Details(ctx context.Context) (*skepapi.DiskDetails, error) {
	images, err := s.Images.Usage(ctx)
	if err != nil {
		return nil, err
	}
	volumes, err := s.Volumes.Usage(ctx)
	if err != nil {
		return nil, err
	}
	cache, err := s.Builds.DiskUsage(ctx)
	if err != nil {
		return nil, err
	}
	containers, err := s.Engine.List(ctx, engine.ListOptions{All: true, Size: true})
	if err != nil {
		return nil, err
	}
	items, _ := s.Items(ctx) // what cannot be listed is not removed either
	d := &skepapi.DiskDetails{Images: images.TotalSize, Volumes: volumes.TotalSize, Reclaimable: reclaimable(items)}
	for _, c := range cache.Items {
		if !c.Shared {
			d.BuildCache += c.Size
		}
	}
	for _, c := range containers {
		d.Containers += c.SizeRw
		d.Logs += keptlog.SizeOf(s.Records.LogPath(c.ID))
	}
	for _, c := range s.Stills.List(ctx, true) {
		d.StillCopies += c.Space
	}
	for _, l := range s.Logs.List() {
		d.KeptLogs += l.Size
	}
	return d, nil
}

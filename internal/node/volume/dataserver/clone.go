package dataserver

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// clone answers datacall.Clone. The copies become the incoming data of the transfer, and the reply has the space that they
// need on another node.
func (s *Server) clone(ctx context.Context, req datacall.Request) (reply datacall.Reply, err error) {
	var sources []string
	for _, v := range req.Volumes {
		sources = append(sources, v.Original)
	}
	sources = slices.Compact(slices.Sorted(slices.Values(sources)))

	if err := os.RemoveAll(s.Volumes.TransferDir(req.Transfer)); err != nil { // a former leader may have begun it
		return reply, err
	}

	unlock, err := s.stills.Lock(ctx, sources)
	if err != nil {
		return reply, err
	}
	defer unlock()

	if reply, err = s.passes.take(ctx, sources, req); err != nil {
		return reply, err
	}

	need, _, err := s.spaceOfCopies(ctx, sources)
	if err == nil {
		_, err = s.spareRoom("the copy", need)
	}
	if err != nil {
		return reply, err
	}

	for _, v := range req.Volumes {
		dest := s.Volumes.Incoming(v.Name, req.Transfer)
		if err := os.MkdirAll(dest, 0o700); err != nil {
			return reply, err
		}
		if err := s.copyTree(ctx, filepath.Join(s.stills.Dir(), v.Original), dest); err != nil {
			return reply, fmt.Errorf("volume %s: %w", v.Original, err)
		}
	}

	return reply, nil
}

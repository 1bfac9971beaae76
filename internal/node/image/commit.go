package image

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/distribution/reference"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/events"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// CommitRequest describes an image that consists of a parent image and one more layer.
type CommitRequest struct {
	Parent string                  // id of the parent image
	Layer  func(w io.Writer) error // writes the layer as a tar
	Config dockerspec.DockerOCIImageConfig
	// Changes are Dockerfile instructions (CMD, ENV, EXPOSE …) that are applied to Config.
	Changes                    []string
	Author, Message, CreatedBy string
	Ref                        string // name of the new image, or ""
}

// emptyLayer is the digest of a tar without entries. A commit without changes adds no layer.
var emptyLayer = digest.FromBytes(make([]byte, 1024))

// Commit creates an image and returns its id.
func (s *Store) Commit(ctx context.Context, req CommitRequest) (id string, err error) {
	ctx = s.withNamespace(ctx)
	name, familiar := "", ""
	if req.Ref != "" {
		named, err := parseTarget(req.Ref)
		if err != nil {
			return "", err
		}
		name, familiar = named.String(), reference.FamiliarString(named)
	}
	parent, err := s.index.findID(ctx, req.Parent)
	if err != nil {
		return "", err
	}
	cfg := parent.config
	if cfg.Config, err = parseChanges(req.Config, req.Changes); err != nil {
		return "", err
	}
	ctx, done, err := s.client.WithLease(ctx)
	if err != nil {
		return "", err
	}
	defer done(context.WithoutCancel(ctx))
	layer, err := s.blobs.layerOf(ctx, req.Layer)
	if err != nil {
		return "", err
	}
	now := time.Now().UTC()
	cfg.Created, cfg.Author = &now, req.Author
	layers := slices.Clone(parent.manifest.Layers)
	cfg.RootFS.DiffIDs = slices.Clone(cfg.RootFS.DiffIDs)
	empty := layer.Digest == emptyLayer
	if !empty {
		layers = append(layers, layer)
		cfg.RootFS.DiffIDs = append(cfg.RootFS.DiffIDs, layer.Digest)
	}
	cfg.History = append(slices.Clone(cfg.History), ocispec.History{
		Created: &now, CreatedBy: req.CreatedBy, Author: req.Author, Comment: req.Message, EmptyLayer: empty,
	})
	m, err := s.createImage(ctx, name, cfg, layers)
	if err != nil {
		return "", err
	}
	if err := s.setParent(ctx, m.id, parent.id.String()); err != nil {
		return "", err
	}
	s.PublishCreated(m.id.String())
	if name != "" {
		s.event(events.ActionTag, m.id.String(), familiar, nil)
	}
	return m.id.String(), nil
}

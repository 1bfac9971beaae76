package image

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/moby/moby/api/types/image"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
)

// AttestationOptions select attestations. A nil Platform stands for this host's.
type AttestationOptions struct {
	Platform   *ocispec.Platform
	Types      []string // predicate types; if empty, all
	Statements bool     // include the content of the statements
}

// predicateType is BuildKit's annotation for the type of a statement.
const predicateType = "in-toto.io/predicate-type"

// Attestations returns the attestations of an image, such as its provenance.
func (s *Store) Attestations(ctx context.Context, ref string, opts AttestationOptions) ([]image.AttestationStatement, error) {
	ctx = s.withNamespace(ctx)
	f, err := s.index.find(ctx, ref)
	if err != nil {
		return nil, err
	}
	subject, err := f.forPlatform(ref, opts.Platform)
	if err != nil {
		return nil, err
	}
	var all []image.AttestationStatement
	totalBytes := 0
	for i := range f.parts {
		p := &f.parts[i]
		if !p.isAttestation() || p.desc.Annotations[refDigest] != subject.desc.Digest.String() {
			continue
		}
		for _, layer := range p.manifest.Layers {
			typ := layer.Annotations[predicateType]
			if typ == "" || len(opts.Types) > 0 && !slices.Contains(opts.Types, typ) {
				continue
			}
			statement := image.AttestationStatement{Descriptor: layer, PredicateType: typ}
			if opts.Statements {
				raw, err := content.ReadBlob(ctx, s.blobs.limited(), layer)
				if err != nil {
					return nil, err
				}
				if totalBytes += len(raw); totalBytes > maxIndexed {
					return nil, errs.Invalidf("the statements about %s are longer than %d bytes", ref, maxIndexed)
				}
				statement.Statement = (*json.RawMessage)(&raw)
			}
			all = append(all, statement)
		}
	}
	return all, nil
}

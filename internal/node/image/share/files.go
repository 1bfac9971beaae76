package share

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/image"
)

// Limits for the uploads of a stack that no service uses yet, which the node cannot reclaim.
const (
	maxHeldUploads = 1000
	maxHeldSize    = 4 * cluster.MaxFilesSize
)

// HasFiles reports whether a deploy need not upload shipped files. The copy of another node counts only if the swarm needs
// it, since that node could otherwise remove it at any time.
func (s *Service) HasFiles(ctx context.Context, f imageref.Files) (bool, error) {
	if needed, _ := s.Needed(ctx, []string{f.ID().String()}); len(needed) > 0 { // without a leader, only this host counts
		own, err := s.held(ctx, f.Ref())
		return len(own) > 0 || s.findLocal(ctx, f.Ref()).Digest != "", err
	}
	return image.NewSwarmStore(s.Images).HoldFiles(ctx, f)
}

// AddChanges is AddFiles for a layer on top of others. Those must be the lowest of base, an image of the same stack.
func (s *Service) AddChanges(ctx context.Context, f imageref.Files, base digest.Digest, layer io.Reader, limited bool) error {
	layers, err := s.findFiles(ctx, f.Stack, base)
	if err != nil {
		return err
	}
	if len(f.Below) > len(layers) || !slices.Equal(f.Below, layers[:len(f.Below)]) {
		return errs.Invalidf("the image %s does not begin with these layers", base)
	}

	return s.AddFiles(ctx, f, layer, limited)
}

// AddFiles stores shipped files on this host. limited is set for a client that lacks some rights.
func (s *Service) AddFiles(ctx context.Context, f imageref.Files, layer io.Reader, limited bool) error {
	store := image.NewSwarmStore(s.Images)
	if limited {
		unlock, err := s.uploads.Lock(ctx, f.Stack)
		if err != nil {
			return err
		}
		defer unlock()
		count, size, err := store.HeldFiles(ctx, f.Stack)
		if err != nil {
			return err
		}
		if count >= maxHeldUploads || size+f.Size > maxHeldSize {
			return errs.Deniedf("stack %s has too many uploaded files that no service uses: try again in an hour", f.Stack)
		}
	}
	return s.MakeRoom(ctx, sync.OnceValue(func() error { return store.AddFiles(ctx, f, layer) })) // layer cannot be read twice
}

// CopyFiles returns the reference by which another stack mounts the shipped files of ref. The two images share their layers.
func (s *Service) CopyFiles(ctx context.Context, ref, stack string) (string, error) {
	_, id, _ := strings.Cut(ref, "@")
	layers, err := s.findFiles(ctx, cluster.StackOfFiles(ref), digest.Digest(id))
	if err != nil {
		return "", err
	}

	f := imageref.FilesOf(stack, layers)

	return f.Ref(), image.NewSwarmStore(s.Images).ShareFiles(ctx, f)
}

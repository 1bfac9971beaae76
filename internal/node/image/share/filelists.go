package share

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/api/filelist"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// listLifetime is how long a list stays in memory for the further requests of a comparison.
const listLifetime = 10 * time.Second

// fileLists has the list of shipped files that was read last.
type fileLists struct {
	reading keylock.Keyed // has one key, since a list may take hundreds of megabytes
	last    atomic.Pointer[cachedList]
	expiry  *time.Timer // clears last; guarded by reading
}

type cachedList struct {
	image digest.Digest
	keep  int
	list  *filelist.List
}

// DescribeFiles describes groups of the shipped files of a stack.
func (s *Service) DescribeFiles(ctx context.Context, q filelist.Query) (filelist.Answer, error) {
	layers, err := s.findFiles(ctx, q.Stack, q.Image)
	if err != nil {
		return filelist.Answer{}, err
	}
	if q.Keep > len(layers) {
		return filelist.Answer{}, errs.Invalidf("these files have only %d layers", len(layers))
	}
	if q.Keep == 0 {
		q.Keep = len(layers)
	}

	list, err := s.listFiles(ctx, q, layers)
	if err != nil {
		return filelist.Answer{}, err
	}

	answer := filelist.Answer{Layers: layers}
	for _, group := range q.Groups {
		answer.Groups = append(answer.Groups, list.Describe(group))
	}

	return answer, nil
}

func (s *Service) listFiles(ctx context.Context, q filelist.Query, layers []imageref.Layer) (*filelist.List, error) {
	unlock, err := s.lists.reading.Lock(ctx, "")
	if err != nil {
		return nil, err
	}
	defer unlock()

	if c := s.lists.last.Load(); c != nil && c.image == q.Image && c.keep == q.Keep {
		return c.list, nil
	}

	list, err := image.NewSwarmStore(s.Images).ListFiles(ctx, layers, q.Keep)
	if err != nil {
		return nil, err
	}

	s.lists.last.Store(&cachedList{q.Image, q.Keep, list})
	if s.lists.expiry != nil {
		s.lists.expiry.Stop()
	}
	s.lists.expiry = time.AfterFunc(listLifetime, func() { s.lists.last.Store(nil) })

	return list, nil
}

// findFiles returns the layers of the shipped files of a stack. If this host lacks them and the swarm needs them, it first
// fetches them from another node, without unpacking them.
func (s *Service) findFiles(ctx context.Context, stack string, id digest.Digest) ([]imageref.Layer, error) {
	store := image.NewSwarmStore(s.Images)
	layers, missing := store.FindFiles(ctx, stack, id)
	if !errdefs.IsNotFound(missing) {
		return layers, missing
	}

	// An image that this host has is not the stack's, and one that nothing needs is no base for a deploy.
	ref := imageref.Full(cluster.FilesRepository + ":" + stack + "@" + id.String())
	if own, err := s.held(ctx, ref); err != nil || len(own) > 0 {
		return nil, cmp.Or(err, missing)
	}
	if needed, err := s.Needed(ctx, []string{id.String()}); err != nil || !slices.Contains(needed, id.String()) {
		return nil, cmp.Or(err, missing)
	}

	f := fetch{Service: s, ref: ref, platform: new(platforms.DefaultSpec())}
	source, err := s.ask(ctx, nodeapi.ImageQuery{Op: nodeapi.ImageSource, Ref: ref, Platform: platforms.Format(*f.platform)})
	if err != nil {
		return nil, err
	}
	if source.Source.NodeID == "" {
		return nil, missing
	}
	if err := s.MakeRoom(ctx, func() error { return f.fromPeers(image.ForSwarm(ctx), source) }); err != nil {
		return nil, err
	}

	return store.FindFiles(ctx, stack, id)
}

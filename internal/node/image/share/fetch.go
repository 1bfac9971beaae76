package share

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/nodeapi"
)

const (
	// registryTimeout limits the pull from a registry if another node can supply the image instead.
	registryTimeout = 5 * time.Second
	// maxRounds limits how often all sources are tried. The pause between two rounds doubles.
	maxRounds  = 4
	firstPause = time.Second
)

var errSlow = errors.New("the registry is slow")

// Pull gets the image of a task: from this host's own store, from another node or from its registry.
func (s *Service) Pull(ctx context.Context, ref string, auth *registry.AuthConfig, progress image.Progress) error {
	return s.MakeRoom(ctx, func() error { return s.pull(image.ForSwarm(ctx), ref, auth, progress) })
}

func (s *Service) pull(ctx context.Context, ref string, auth *registry.AuthConfig, progress image.Progress) error {
	var registryAnswered atomic.Bool
	fromRegistry := func(ctx context.Context) error {
		return s.Images.Pull(ctx, ref, nil, auth, func(m jsonstream.Message) {
			if registryAnswered.Store(true); progress != nil {
				progress(m)
			}
		})
	}
	f := fetch{Service: s, ref: imageref.Full(ref), progress: progress}
	if f.ref == "" || imageref.IsShipped(f.ref) {
		return fromRegistry(ctx)
	}
	named, _ := reference.ParseNormalizedNamed(f.ref) // Full has checked it
	byDigest, pinned := named.(reference.Canonical)
	if pinned {
		if adopted, err := s.exchange.Adopt(ctx, byDigest); adopted || err != nil {
			return err
		}
	} else if own, err := s.held(ctx, f.ref); len(own) > 0 || err != nil { // only the registry may replace this host's tag
		return fromRegistry(ctx)
	}

	found := f.source(ctx, nil)
	if cluster.IsFiles(f.ref) {
		if found.Image.Digest == "" {
			return errors.New("no node that is up has these files: deploy the stack from its project's folder")
		}
		return f.fromPeers(ctx, found)
	}
	// An image that no registry is known to have comes from other nodes first, unless ref is a tag in a named registry.
	if found.Image.Local && !registryFirst(f.ref) {
		return f.orRegistry(ctx, f.fromPeers(ctx, found), fromRegistry)
	}
	limited, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	switch {
	case !pinned: // no timeout for a tag: the registry may have a newer image
	case found.Source.NodeID != "":
		defer time.AfterFunc(registryTimeout, func() { cancel(errSlow) }).Stop()
	default:
		go f.cancelForLateSource(limited, &registryAnswered, cancel)
	}
	err := fromRegistry(limited)
	switch {
	case err == nil || ctx.Err() != nil:
		return err
	case limited.Err() != nil:
		if found.Source.NodeID == "" {
			found = f.source(ctx, nil)
		}
		return f.orRegistry(ctx, f.fromPeers(ctx, found), fromRegistry)
	}
	// The registry has failed. Other nodes are tried if one has the image, but not for an image from a registry that
	// has refused this client.
	found = f.source(ctx, nil)
	switch {
	case found.Image.Digest == "" && pinned:
		return fmt.Errorf("%w; no node that is up has the image either", err)
	case found.Image.Digest == "" || !found.Image.Local && isRefusal(err):
		return err
	}
	if peersErr := f.fromPeers(ctx, found); peersErr != nil {
		return fmt.Errorf("%w; %w", err, peersErr)
	}
	return nil
}

// isRefusal reports whether a registry has answered that the client does not get an image. Other nodes do not help then.
func isRefusal(err error) bool {
	return errdefs.IsNotFound(err) || errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err)
}

// fetch gets one image from other nodes.
type fetch struct {
	*Service
	ref      string            // in its full form
	platform *ocispec.Platform // nil for this host's
	progress image.Progress    // may be nil
}

// cancelForLateSource cancels a pull whose registry is silent once another node can supply the image. A leader that was
// just elected does not know all nodes yet, and so may have named none at first.
func (f fetch) cancelForLateSource(ctx context.Context, registryAnswered *atomic.Bool, cancel context.CancelCauseFunc) {
	for poll.Sleep(ctx, registryTimeout) == nil && !registryAnswered.Load() {
		if f.source(ctx, nil).Source.NodeID != "" {
			cancel(errSlow)
		}
	}
}

// orRegistry tries the registry if the fetch from other nodes has failed with err, since they may have lied about the
// image. If the registry fails too, it returns err.
func (f fetch) orRegistry(ctx context.Context, err error, fromRegistry func(context.Context) error) error {
	if err == nil || ctx.Err() != nil || fromRegistry(ctx) == nil {
		return ctx.Err()
	}
	return err
}

// source asks the leader for a node to fetch the image from, other than those in avoid. If the leader does not answer,
// the result is zero.
func (f fetch) source(ctx context.Context, avoid []string) nodeapi.ImageAnswer {
	q := nodeapi.ImageQuery{Op: nodeapi.ImageSource, Ref: f.ref, Platform: platforms.Format(platforms.DefaultSpec()), Avoid: avoid}
	if f.platform != nil {
		q.Platform = platforms.Format(*f.platform)
	}
	answer, err := f.ask(ctx, q)
	if err != nil {
		f.Log.Debug("the leader names no source for an image", "image", f.ref, "err", err)
	}
	return answer
}

// fromPeers fetches the image, from the source in first and then from others.
func (f fetch) fromPeers(ctx context.Context, first nodeapi.ImageAnswer) error {
	named, err := reference.ParseNormalizedNamed(f.ref)
	switch {
	case err != nil:
		return err
	case first.Image.Digest == "":
		return errors.New("no node that is up has the image")
	case first.Source.NodeID == "":
		return fmt.Errorf("other nodes have the image only for %s", strings.Join(first.Image.Platforms, ", "))
	}
	id := digest.Digest(first.Image.Digest)
	img := image.Shared{Name: named, Digest: id, Local: first.Image.Local, Platform: f.platform}
	return f.exchange.Receive(ctx, img, f.progress, func(try func(image.BlobSource) error) error {
		return f.trySources(ctx, first, try)
	})
}

// trySources calls try for one source after another, until it succeeds or all have failed maxRounds times.
func (f fetch) trySources(ctx context.Context, next nodeapi.ImageAnswer, try func(image.BlobSource) error) (err error) {
	id := next.Image.Digest
	for failures := 0; ; next = f.source(ctx, nil) {
		var avoid []string
		// A round ends when the leader names no further node, the reference leads to another image, or avoid is full.
		for ; next.Source.NodeID != "" && next.Image.Digest == id && len(avoid) < nodeapi.MaxImageRefs; next = f.source(ctx, avoid) {
			from := f.newPeer(next.Source, digest.Digest(id))
			// Another source helps neither after a cancellation nor with a full disk.
			if err = f.tryPeer(from, try); err == nil || ctx.Err() != nil || image.IsDiskFull(err) {
				return err
			}
			if from.cutMidway.Load() { // the attempt has made progress, which the next one resumes
				failures = 0
			}
			avoid = append(avoid, next.Source.NodeID)
		}
		if failures++; failures == maxRounds {
			return err
		}
		if err := poll.Sleep(ctx, firstPause<<(failures-1)); err != nil {
			return err
		}
	}
}

// tryPeer calls try with one node as the source, and reports the result.
func (f fetch) tryPeer(from *peer, try func(image.BlobSource) error) error {
	defer from.transport.CloseIdleConnections()
	if f.progress != nil {
		f.progress(jsonstream.Message{Status: "Pulling from node " + from.Hostname})
	}
	if err := try(from.open); err != nil {
		f.Log.Warn("cannot fetch an image from another node", "image", f.ref, "node", from.NodeID, "err", err)
		return fmt.Errorf("fetching it from node %s: %v", from.Hostname, err)
	}
	f.Log.Info("image fetched from another node", "image", f.ref, "node", from.NodeID)
	return nil
}

package image

import (
	"context"
	"slices"
	"strings"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
)

// labelShared marks an image record that was made for a task by Adopt or Receive, and not by a user or by a pull from a
// registry.
const labelShared = "skep.shared"

func isShared(r images.Image) bool { return r.Labels[labelShared] != "" }

// pulled reports whether the image has been pulled from a repository, or pushed to it.
func (e *entry) pulled(repository reference.Named) bool {
	return slices.ContainsFunc(e.records, func(r images.Image) bool {
		return strings.HasPrefix(r.Name, repository.Name()+"@") && !isShared(r)
	})
}

// Exchange is the part of a Store that fetches images from other nodes and serves images to them.
type Exchange struct{ store *Store }

// NewExchange returns the Exchange of a Store.
func NewExchange(s *Store) Exchange { return Exchange{s} }

// Holding describes an image of this host for other nodes.
type Holding struct {
	Ref       string
	Target    ocispec.Descriptor
	Platforms []string  // whose layers are all present
	Local     bool      // it has not been pulled from the repository of Ref, nor pushed there
	Tagged    time.Time // zero if Ref has a digest
}

// Holdings returns those of the images in refs that this host has. A digest is found under any name. Tags that have
// come from other nodes, and the images that ship with the daemon, do not count.
func (x Exchange) Holdings(ctx context.Context, refs []string) (held []Holding, err error) {
	all, err := x.store.index.entries(x.store.withNamespace(ctx))
	if err != nil {
		return nil, err
	}
	tags := map[string]images.Image{}
	for _, e := range all {
		for _, r := range e.records {
			if !isShared(r) {
				tags[r.Name] = r
			}
		}
	}
	for _, ref := range refs {
		named, err := reference.ParseDockerRef(ref)
		if err != nil || slices.Contains(x.store.bundled, reference.FamiliarName(named)+":latest") {
			continue
		}
		tag := tags[named.String()]
		id, h := tag.Target.Digest, Holding{Ref: ref, Tagged: tag.UpdatedAt}
		if d, pinned := named.(reference.Digested); pinned {
			id, h.Tagged = d.Digest(), time.Time{}
		}
		e := all[id]
		if e == nil {
			continue
		}
		h.Target, h.Local = e.target, !e.pulled(named)
		for _, p := range e.parts {
			if p.complete && !p.isAttestation() {
				h.Platforms = append(h.Platforms, platforms.Format(*p.desc.Platform))
			}
		}
		if len(h.Platforms) > 0 {
			held = append(held, h)
		}
	}
	return held, nil
}

// Adopt makes an image that this host has under another name, or under none, available by a reference with its digest.
// It reports whether it has done so, which it does not for an image that is missing, incomplete, for another platform, or
// already pulled from the repository of ref.
func (x Exchange) Adopt(ctx context.Context, ref reference.Canonical) (bool, error) {
	ctx = x.store.withNamespace(ctx)
	if err := x.store.nameLock.LockContext(ctx); err != nil {
		return false, err
	}
	defer x.store.nameLock.Unlock()
	all, err := x.store.index.entries(ctx)
	e := all[ref.Digest()]
	if e == nil || !e.complete || !platforms.Default().Match(*e.desc.Platform) || e.pulled(ref) {
		return false, err
	}
	return true, x.store.setRecord(ctx, images.Image{Name: ref.Name() + "@" + e.id.String(), Target: e.target, Labels: sharedLabels()})
}

func sharedLabels() map[string]string { return map[string]string{labelShared: "true"} }

// Shared is an image that other nodes have.
type Shared struct {
	Name   reference.Named // with the digest, or with the tag that the image gets
	Digest digest.Digest
	Local  bool // see Holding
	// Platform is nil for this host's. Only then are the layers unpacked.
	Platform *ocispec.Platform
}

// Receive fetches an image from other nodes. Until it returns, CopyBlob passes on what has arrived. It calls attempts,
// which calls try for one source after another; each try resumes the downloads of the previous one.
func (x Exchange) Receive(ctx context.Context, img Shared, progress Progress, attempts func(try func(BlobSource) error) error) error {
	ctx = x.store.withNamespace(ctx)
	if err := img.Digest.Validate(); err != nil {
		return errs.Invalidf("digest %q: %v", img.Digest, err)
	}
	if err := checkReplace(ctx, x.store, img.Name, img.Digest); err != nil {
		return err
	}
	progress, stop := serialize(progress)
	defer stop()
	release, err := x.store.lockTarget(ctx, img.Digest, progress)
	if err != nil {
		return err
	}
	defer release()
	ctx, done, err := x.store.client.WithLease(ctx) // keeps partial layers between the attempts
	if err != nil {
		return err
	}
	defer done(context.WithoutCancel(ctx))
	var target ocispec.Descriptor
	err = attempts(func(from BlobSource) (err error) {
		if target, err = fetchTarget(ctx, from, img.Digest); err != nil {
			return err
		}
		return x.receive(ctx, img, sourceResolver{from: from, target: target}, progress)
	})
	if err != nil {
		return err
	}
	if isTagged(img.Name) {
		if err := x.store.nameLock.LockContext(ctx); err != nil {
			return err
		}
		defer x.store.nameLock.Unlock()
		if err := x.store.setRecord(ctx, images.Image{Name: img.Name.String(), Target: target, Labels: sharedLabels()}); err != nil {
			return err
		}
	}
	x.store.event(events.ActionPull, reference.FamiliarString(img.Name), reference.FamiliarName(img.Name), nil)
	return nil
}

// receive is one attempt of Receive.
func (x Exchange) receive(ctx context.Context, img Shared, from sourceResolver, progress Progress) error {
	name := img.Name.Name() + "@" + img.Digest.String()
	var opts []containerd.RemoteOpt
	if img.Local {
		opts = append(opts, containerd.WithPullLabels(sharedLabels()))
	}
	if img.Platform == nil {
		_, err := x.store.fetch(ctx, from, name, from.target, platforms.Default(), progress, opts...)
		return err
	}
	defer x.store.index.invalidate(img.Digest)
	_, err := x.store.client.Fetch(ctx, name, append(opts, containerd.WithResolver(from),
		containerd.WithPlatformMatcher(platforms.OnlyStrict(*img.Platform)), containerd.WithMaxConcurrentDownloads(x.store.downloads),
		containerd.WithImageHandlerWrapper(NewSwarmStore(x.store).notingOwner(img.Digest, newPullProgress(x.store, nil).wrap)))...)
	return err
}

// neededBySwarm returns those of the images that the swarm needs and cannot pull again. If the swarm does not
// answer, it returns all that no registry is known to have.
func (x Exchange) neededBySwarm(ctx context.Context, unused []*entry) map[digest.Digest]bool {
	var refs []string
	ids := map[string]digest.Digest{}
	for _, e := range unused {
		names := e.refs()
		// Skip all images if there is no Config.Needed to ask, and otherwise those that have been pulled under each of their
		// names, since they can be pulled again.
		if x.store.needed == nil || len(names) > 0 && !slices.ContainsFunc(names, func(n reference.Named) bool { return !e.pulled(n) }) {
			continue
		}
		refs, ids[e.id.String()] = append(refs, e.id.String()), e.id
		for _, t := range e.tags {
			refs, ids[t.String()] = append(refs, t.String()), e.id
		}
	}
	if len(refs) == 0 {
		return nil
	}
	needed, err := x.store.needed(ctx, refs)
	if err != nil {
		x.store.log.Warn("prune keeps the images without a registry, since the swarm does not say which it needs", "err", err)
		needed = refs
	}
	neededIDs := map[digest.Digest]bool{}
	for _, ref := range needed {
		neededIDs[ids[ref]] = true
	}
	return neededIDs
}

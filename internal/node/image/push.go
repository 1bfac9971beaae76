package image

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/auxprogress"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// Push sends an image to its registry. A name without a tag stands for all tags of the repository.
// If an image has several platforms, all that are present are pushed, or only the given one.
func (s *Store) Push(ctx context.Context, ref string, platform *ocispec.Platform, auth *registry.AuthConfig, progress Progress) error {
	defer s.metrics.Observe(counters.Images, "push", time.Now())
	ctx = s.withNamespace(ctx)
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return errs.Invalidf("%v", err)
	}
	if err := checkMayWrite(ctx, s.Registries, reference.Domain(named)); err != nil {
		return err
	}
	var tags []reference.Named
	if reference.IsNameOnly(named) {
		all, err := s.index.tagged(ctx, named)
		if err != nil {
			return err
		}
		for _, f := range all {
			tags = append(tags, f.name)
		}
		if len(tags) == 0 {
			return errs.NotFoundf("An image does not exist locally with the tag: %s", reference.FamiliarName(named))
		}
	} else {
		tags = []reference.Named{named}
	}
	sendProgress(progress, jsonstream.Message{Status: fmt.Sprintf("The push refers to repository [%s]", named.Name())})
	for _, t := range tags {
		if err := s.push(ctx, t, platform, auth, progress); err != nil {
			return err
		}
	}
	return nil
}

// pushTries is the number of tries if the registry receives damaged content.
const pushTries = 3

// isDigestMismatch reports whether the registry received other content than was announced. It happens when
// several clients push the same image at once.
func isDigestMismatch(err error) bool {
	var status remoteerrors.ErrUnexpectedStatus
	return errors.As(err, &status) && bytes.Contains(status.Body, []byte("DIGEST_INVALID"))
}

func (s *Store) push(ctx context.Context, named reference.Named, platform *ocispec.Platform, auth *registry.AuthConfig, progress Progress) error {
	f, err := s.index.findName(ctx, named)
	if errdefs.IsNotFound(err) {
		return errs.NotFoundf("tag does not exist: %s", reference.FamiliarString(named))
	}
	if err != nil {
		return err
	}
	ctx, done, err := s.client.WithLease(ctx) // keeps the index that pushTarget may create
	if err != nil {
		return err
	}
	defer done(context.WithoutCancel(ctx))
	target, missing, err := s.pushTarget(ctx, f, reference.FamiliarString(named), platform)
	if err != nil {
		return err
	}
	if len(missing) > 0 {
		sendProgress(progress, jsonstream.Message{Status: "Not pushed, because it is not here: " + strings.Join(missing, ", ")})
	}
	var up *upload
	for try := 1; ; try++ {
		up = &upload{StatusTrackLocker: docker.NewInMemoryTracker(), progress: progress, shown: map[string]string{}}
		stop := watch(ctx, func(context.Context) { up.report() })
		err = s.client.Push(ctx, named.String(), target, containerd.WithResolver(s.resolver(ctx, auth, up)), containerd.WithImageHandlerWrapper(up.wrap))
		stop()
		if !isDigestMismatch(err) || try == pushTries {
			break
		}
	}
	if errdefs.IsNotFound(err) && images.IsIndexType(target.MediaType) {
		sendAux(progress, auxprogress.ContentMissing{ContentMissing: true, Desc: target})
		return errs.NotFoundf("%s is for several platforms, and not all of them are here: pull them, or push one with --platform", reference.FamiliarString(named))
	}
	if err != nil {
		return errorOf("push", err, named)
	}
	up.report()
	if err := s.recordSource(ctx, named, target); err != nil {
		s.log.Warn("the next push of these layers sends them again", "image", named.String(), "err", err)
	}
	// Notify the client if the image's index was not pushed, no platform was requested, and no message above lists
	// missing parts.
	if target.Digest != f.target.Digest && platform == nil && len(missing) == 0 {
		sendAux(progress, auxprogress.ManifestPushedInsteadOfIndex{ManifestPushedInsteadOfIndex: true, OriginalIndex: f.target, SelectedManifest: target})
	}
	// If the whole image was pushed, record its name with the digest, except under KeepLocal: with that name a local tag
	// would count as pulled.
	if target.Digest == f.target.Digest && ctx.Value(keepsLocal{}) == nil {
		if _, err := s.tag(ctx, f.id.String(), named.Name()+"@"+target.Digest.String()); ignoreNotFound(err) != nil {
			return err // if it was removed meanwhile, it needs no name
		}
	}
	sendProgress(progress, jsonstream.Message{Status: fmt.Sprintf("%s: digest: %s size: %d", tagOrDigest(named), target.Digest, target.Size)})
	s.event(events.ActionPush, reference.FamiliarString(named), reference.FamiliarName(named), nil)
	return nil
}

// pushTarget returns the descriptor to push. If only one of several platforms is present, that is its manifest. If more
// are, but not all, it creates an index of these, and only then returns the names of the missing parts.
func (s *Store) pushTarget(ctx context.Context, f found, ref string, platform *ocispec.Platform) (target ocispec.Descriptor, missing []string, err error) {
	if platform != nil {
		p, err := f.forPlatform(ref, platform)
		if err != nil {
			return target, nil, err
		}
		return p.desc, nil, nil
	}
	var complete []ocispec.Descriptor
	isComplete := map[digest.Digest]bool{}
	for i := range f.parts {
		p := &f.parts[i]
		if isComplete[p.desc.Digest] = p.complete; !p.complete {
			missing = append(missing, p.name())
		} else if !p.isAttestation() {
			complete = append(complete, p.desc)
		}
	}
	switch {
	case len(missing) == 0 || len(complete) == 0:
		return f.target, nil, nil
	case len(complete) == 1:
		return complete[0], nil, nil // docker's client prints which platform it is
	}
	raw, err := content.ReadBlob(ctx, s.blobs.limited(), f.target)
	if err != nil {
		return target, nil, err
	}
	var index ocispec.Index
	if err := json.Unmarshal(raw, &index); err != nil {
		return target, nil, errs.Invalidf("image index %s: %v", f.target.Digest, err)
	}
	index.Manifests = slices.DeleteFunc(index.Manifests, func(d ocispec.Descriptor) bool {
		subject, attests := d.Annotations[refDigest]
		return !isComplete[d.Digest] || attests && !isComplete[digest.Digest(subject)]
	})
	target, err = s.blobs.writeJSON(ctx, f.target.MediaType, index)
	return target, missing, err
}

// name returns a name of the manifest for users.
func (p *part) name() string {
	switch {
	case p.isAttestation():
		return "attestation of " + short(p.desc.Annotations[refDigest])
	case p.desc.Platform != nil:
		return platforms.FormatAll(*p.desc.Platform)
	}
	return short(p.desc.Digest.String())
}

// recordSource records which repository has the image's layers. Later pushes to other repositories
// of the same registry can then mount them from there.
func (s *Store) recordSource(ctx context.Context, named reference.Named, target ocispec.Descriptor) error {
	source, err := docker.AppendDistributionSourceLabel(s.client.ContentStore(), named.String())
	if err != nil {
		return err
	}
	return images.Walk(ctx, images.Handlers(source, images.ChildrenHandler(s.blobs.limited())), target)
}

// sendAux sends data to the client that it does not print as it is.
func sendAux(progress Progress, v any) {
	if raw, err := json.Marshal(v); err == nil {
		sendProgress(progress, jsonstream.Message{Aux: (*json.RawMessage)(&raw)})
	}
}

// upload reports the progress of a push.
type upload struct {
	docker.StatusTrackLocker // by remotes.MakeRefKey
	progress                 Progress
	shown                    map[string]string // last reported status, by short id

	mu     sync.Mutex // guards layers
	layers []ocispec.Descriptor
}

// wrap records the layers when they are pushed.
func (u *upload) wrap(h images.Handler) images.Handler {
	return images.HandlerFunc(func(ctx context.Context, desc ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if images.IsLayerType(desc.MediaType) {
			u.mu.Lock()
			if !slices.ContainsFunc(u.layers, func(l ocispec.Descriptor) bool { return l.Digest == desc.Digest }) {
				u.layers = append(u.layers, desc)
			}
			u.mu.Unlock()
		}
		return h.Handle(ctx, desc)
	})
}

// report reports changes. Calls must not be concurrent.
func (u *upload) report() {
	u.mu.Lock()
	layers := slices.Clone(u.layers)
	u.mu.Unlock()
	for _, l := range layers {
		id := short(l.Digest.String())
		msg := jsonstream.Message{ID: id, Status: "Preparing"}
		if st, err := u.GetStatus(remotes.MakeRefKey(context.Background(), l)); err == nil {
			switch {
			case st.Exists:
				msg.Status = "Layer already exists"
			case st.MountedFrom != "":
				_, repository, _ := strings.Cut(st.MountedFrom, "/")
				msg.Status = "Mounted from " + repository
			case st.Committed:
				msg.Status = "Pushed"
			default:
				msg.Status, msg.Progress = "Pushing", &jsonstream.Progress{Current: st.Offset, Total: l.Size}
			}
		}
		if u.shown[id] != msg.Status || msg.Progress != nil {
			u.shown[id] = msg.Status
			sendProgress(u.progress, msg)
		}
	}
}

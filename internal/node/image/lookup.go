package image

import (
	"cmp"
	"context"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	containerd "github.com/containerd/containerd/v2/client"

	"github.com/skep-dev/skep/internal/errs"
)

const danglingPrefix = "dangling@"

// meta is the content of an image's index or manifest. The embedded part is the manifest for this
// host's platform or, if there is none, the first one that is present. Content never changes, but
// more of an index may be fetched; see index.invalidate.
type meta struct {
	id digest.Digest // digest of the target, which is the image's id
	*part
	target ocispec.Descriptor
	parts  []part
	parent string // id of the image from which this one was created on this host
}

// entry is an image with all of its names.
type entry struct {
	*meta
	records []images.Image
	tags    []reference.NamedTagged
	digests []reference.Canonical
}

// refs returns all names of the image: its tags, then its names with a digest.
func (e *entry) refs() []reference.Named {
	var all []reference.Named
	for _, t := range e.tags {
		all = append(all, t)
	}
	for _, d := range e.digests {
		all = append(all, d)
	}
	return all
}

// repoDigests returns the names with digests by which the image can be pulled.
func (e *entry) repoDigests() []reference.Canonical {
	all := slices.Clone(e.digests)
	for _, t := range e.tags {
		d, err := reference.WithDigest(reference.TrimNamed(t), e.id)
		if err == nil && !slices.ContainsFunc(all, func(o reference.Canonical) bool { return o.String() == d.String() }) {
			all = append(all, d)
		}
	}
	return all
}

// maxCache is the maximum number of cached images, and of cached layer sizes.
const maxCache = 4096

// index finds images by names and ids. It caches their content.
type index struct {
	client *containerd.Client
	blobs  blobs
	log    *slog.Logger

	mu    sync.Mutex
	metas map[digest.Digest]*meta // by the target's digest; guarded by mu
}

// withNamespace sets containerd's namespace in ctx. One that the caller has set stays only if the Store has none.
func (s *Store) withNamespace(ctx context.Context) context.Context {
	if _, ok := namespaces.Namespace(ctx); ok && s.ns == "" {
		return ctx
	}
	ns := s.ns
	if ns == "" {
		ns = s.client.DefaultNamespace()
	}
	if ns == "" {
		ns = namespaces.Default
	}
	return namespaces.WithNamespace(ctx, ns)
}

// meta returns the content of target.
func (x *index) meta(ctx context.Context, target ocispec.Descriptor) (*meta, error) {
	x.mu.Lock()
	m := x.metas[target.Digest]
	x.mu.Unlock()
	if m != nil {
		return m, nil
	}
	target.Annotations = nil // an archive may have another name for it
	target.Platform = nil    // records have no platform
	parts, err := x.blobs.parts(ctx, target)
	if err != nil {
		return nil, err
	}
	info, err := x.client.ContentStore().Info(ctx, target.Digest)
	if err != nil {
		return nil, err
	}
	m = &meta{id: target.Digest, target: target, parts: parts, part: pick(parts, platforms.Default()), parent: info.Labels[labelParent]}
	if m.part == nil {
		m.part = pick(parts, platforms.All)
	}
	if m.part == nil {
		return nil, errs.NotFoundf("%s", noPlatform)
	}
	if !m.complete {
		return m, nil // more of it may be fetched
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.metas) >= maxCache {
		clear(x.metas)
	}
	x.metas[target.Digest] = m
	return m, nil
}

// invalidate removes a target from the cache, because more or less of its content is present than
// before.
func (x *index) invalidate(target digest.Digest) {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.metas, target)
}

// entries returns all images by id. Records without a readable manifest and configuration are left out.
func (x *index) entries(ctx context.Context) (map[digest.Digest]*entry, error) {
	records, err := x.client.ImageService().List(ctx)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(records, func(a, b images.Image) int { return cmp.Compare(a.Name, b.Name) })
	all := map[digest.Digest]*entry{}
	for _, r := range records {
		m, err := x.meta(ctx, r.Target)
		if err != nil {
			x.log.Debug("image record left out", "name", r.Name, "err", err)
			continue
		}
		e := all[m.id]
		if e == nil {
			e = &entry{meta: m}
			all[m.id] = e
		}
		e.add(r)
	}
	return all, nil
}

// add adds a record, and its name unless it is dangling.
func (e *entry) add(r images.Image) {
	e.records = append(e.records, r)
	if strings.HasPrefix(r.Name, danglingPrefix) {
		return
	}
	named, err := reference.ParseNormalizedNamed(r.Name)
	if err != nil {
		return
	}
	switch n := named.(type) {
	case reference.Canonical:
		e.digests = append(e.digests, n)
	case reference.NamedTagged:
		e.tags = append(e.tags, n)
	}
}

// hexID reports whether ref may be an image's id or a prefix of one.
func hexID(ref string) bool {
	id := strings.TrimPrefix(ref, "sha256:")
	return id != "" && len(id) <= 64 && strings.Trim(id, "0123456789abcdef") == ""
}

// found is the result of a search. record is nil if the image was found by its id.
type found struct {
	*entry
	record *images.Image
	name   reference.Named
}

type wholeIDs struct{}

// WithoutPrefixes returns a context in which no image is found by a prefix of its id. A client that does not see all
// images could otherwise find each by guessing one digit.
func WithoutPrefixes(ctx context.Context) context.Context {
	return context.WithValue(ctx, wholeIDs{}, true)
}

// find looks for an image by its whole id, then by name, then by a prefix of its id.
func (x *index) find(ctx context.Context, ref string) (found, error) {
	if len(strings.TrimPrefix(ref, "sha256:")) == 64 && hexID(ref) {
		return x.findID(ctx, ref)
	}
	named, perr := reference.ParseNormalizedNamed(ref)
	if perr == nil {
		f, err := x.findName(ctx, reference.TagNameOnly(named))
		if err == nil || !errdefs.IsNotFound(err) {
			return f, err
		}
	}
	if hexID(ref) {
		if f, err := x.findID(ctx, ref); err == nil || !errdefs.IsNotFound(err) {
			return f, err
		}
	}
	if perr != nil && !hexID(ref) {
		return found{}, errs.Invalidf("%v", perr)
	}
	if perr != nil {
		return found{}, errs.NotFoundf("No such image: %s", ref)
	}
	return found{}, errs.NotFoundf("No such image: %s", reference.FamiliarString(reference.TagNameOnly(named)))
}

// findName looks for an image by a name with a tag or a digest. A digest is also found through the tags of its
// repository. The result may lack the image's other names.
func (x *index) findName(ctx context.Context, named reference.Named) (found, error) {
	name := named.String()
	d, byDigest := named.(reference.Digested)
	if byDigest { // if there is a digest, the tag is ignored
		name = named.Name() + "@" + d.Digest().String()
	}
	r, err := x.client.ImageService().Get(ctx, name)
	if err == nil {
		m, err := x.meta(ctx, r.Target)
		if err != nil {
			return found{}, err
		}
		e := &entry{meta: m}
		e.add(r)
		return found{entry: e, record: &r, name: named}, nil
	}
	if !byDigest || !errdefs.IsNotFound(err) {
		return found{}, err
	}
	all, err := x.entries(ctx)
	if err != nil {
		return found{}, err
	}
	for _, e := range all {
		for i, r := range e.records {
			if r.Target.Digest == d.Digest() && strings.HasPrefix(r.Name, named.Name()+":") {
				return found{entry: e, record: &e.records[i], name: named}, nil
			}
		}
	}
	return found{}, errdefs.ErrNotFound
}

// findID looks for an image by its id, by the digest of its configuration, or by a unique prefix of its id.
func (x *index) findID(ctx context.Context, ref string) (found, error) {
	all, err := x.entries(ctx)
	if err != nil {
		return found{}, err
	}
	prefix := strings.TrimPrefix(ref, "sha256:")
	if e := all[digest.Digest("sha256:"+prefix)]; e != nil { // first: another image may claim it as its configuration's digest
		return found{entry: e}, nil
	}
	var hit *entry
	for _, e := range sorted(all) {
		// Other image stores use the digest of the configuration as the id. If an image was both pulled and loaded, two
		// entries have that configuration. Either will do, since they have the same files.
		if e.manifest.Config.Digest.Encoded() == prefix {
			return found{entry: e}, nil
		}
		if strings.HasPrefix(e.id.Encoded(), prefix) && ctx.Value(wholeIDs{}) == nil {
			if hit != nil {
				return found{}, errs.NotFoundf("ambiguous image id prefix: %s", ref)
			}
			hit = e
		}
	}
	if hit == nil {
		return found{}, errs.NotFoundf("No such image: %s", ref)
	}
	return found{entry: hit}, nil
}

// tagged returns the image of each tag of a repository, newest first.
func (x *index) tagged(ctx context.Context, repository reference.Named) ([]found, error) {
	all, err := x.entries(ctx)
	if err != nil {
		return nil, err
	}
	var tags []found
	for _, e := range sorted(all) {
		for _, t := range e.tags {
			if t.Name() == repository.Name() {
				tags = append(tags, found{entry: e, name: t})
			}
		}
	}
	return tags, nil
}

// findWithAllNames is find, but the result always has all names of the image.
func (x *index) findWithAllNames(ctx context.Context, ref string) (found, error) {
	f, err := x.find(ctx, ref)
	if err != nil {
		return f, err
	}
	all, err := x.entries(ctx)
	if err != nil {
		return f, err
	}
	if e := all[f.id]; e != nil {
		f.entry = e
	}
	return f, nil
}

// ID returns the id of the image ref. If it does not exist, the error is errdefs.ErrNotFound.
func (s *Store) ID(ctx context.Context, ref string) (string, error) {
	f, err := s.index.find(s.withNamespace(ctx), ref)
	if err != nil {
		return "", err
	}
	return f.id.String(), nil
}

// OfConfig returns the id of the image that contains a configuration, and the manifest with that
// configuration. Earlier versions used the configuration's digest as the image's id. If several
// images contain it, the one with the given name is preferred.
func (s *Store) OfConfig(ctx context.Context, config, name string) (id string, manifest ocispec.Descriptor, err error) {
	ctx = s.withNamespace(ctx)
	all, err := s.index.entries(ctx)
	if err != nil {
		return "", manifest, err
	}
	byName, _ := s.index.find(ctx, name)
	var best *entry
	for _, e := range sorted(all) {
		i := slices.IndexFunc(e.parts, func(p part) bool { return p.present && p.manifest.Config.Digest.String() == config })
		if i >= 0 && (best == nil || byName.entry != nil && byName.id == e.id) {
			best, manifest = e, e.parts[i].desc
		}
	}
	if best == nil {
		return "", manifest, errs.NotFoundf("No such image: %s", config)
	}
	return best.id.String(), manifest, nil
}

// Descendants returns the ids of the image ref and of all images that were built from it: their first layers
// are those of ref. If ref does not exist, the error is errdefs.ErrNotFound.
func (s *Store) Descendants(ctx context.Context, ref string) ([]string, error) {
	ctx = s.withNamespace(ctx)
	f, err := s.index.find(ctx, ref)
	if err != nil {
		return nil, err
	}
	all, err := s.index.entries(ctx)
	if err != nil {
		return nil, err
	}
	ids, layers := []string{f.id.String()}, f.config.RootFS.DiffIDs
	for id, e := range all {
		own := e.config.RootFS.DiffIDs
		if id != f.id && len(layers) > 0 && len(own) > len(layers) && slices.Equal(own[:len(layers)], layers) {
			ids = append(ids, id.String())
		}
	}
	return ids, nil
}

// Resolve finds an image and unpacks its layers if necessary. If it does not exist, the error is
// errdefs.ErrNotFound with Docker's message ("No such image: x").
func (s *Store) Resolve(ctx context.Context, ref string) (Image, error) {
	return s.ResolveFor(ctx, ref, nil)
}

// ResolveFor is Resolve for a platform. Nil stands for this host's. If some of the image's content
// for the platform is missing, the error is errdefs.ErrNotFound.
func (s *Store) ResolveFor(ctx context.Context, ref string, platform *ocispec.Platform) (Image, error) {
	ctx = s.withNamespace(ctx)
	f, err := s.index.find(ctx, ref)
	if err != nil {
		return Image{}, err
	}
	if platform != nil {
		p, err := f.forPlatform(ref, platform)
		if err != nil {
			return Image{}, err
		}
		if !p.complete {
			return Image{}, notProvided(ref, *platform)
		}
		m := *f.meta
		m.part, f.entry = p, &entry{meta: &m, records: f.records}
	}
	rec := f.records[0]
	if f.record != nil {
		rec = *f.record
	}
	if err := s.ensureUnpacked(ctx, rec, f.meta); err != nil {
		return Image{}, err
	}
	img := Image{ID: f.id.String(), Name: f.id.String(), Ext: f.config.Config.DockerOCIImageConfigExt, ChainID: f.chainID().String(), Manifest: f.desc}
	img.Config = f.config.Image
	img.Config.Config = f.config.Config.ImageConfig
	if f.name != nil {
		img.Name, img.Shared = reference.FamiliarString(f.name), isShared(rec)
	}
	return img, nil
}

// ensureUnpacked unpacks the layers, unless they are unpacked.
func (s *Store) ensureUnpacked(ctx context.Context, rec images.Image, m *meta) error {
	chain := m.chainID().String()
	if _, err := s.client.SnapshotService(s.snapshotter).Stat(ctx, chain); err == nil || !errdefs.IsNotFound(err) {
		return err
	}
	return s.unpack(ctx, rec, m)
}

// unpack unpacks the layers. It labels the configuration with the snapshot, so that the garbage
// collector keeps the snapshot. Concurrent calls for the same image share the work.
func (s *Store) unpack(ctx context.Context, rec images.Image, m *meta) error {
	rec.Target = m.desc
	run := s.unpacks.DoChan(m.chainID().String()+m.desc.Digest.String(), func() (any, error) {
		ctx := context.WithoutCancel(ctx) // other callers may wait for the result
		return nil, atLowPriority(func() error {
			return containerd.NewImageWithPlatform(s.client, rec, platforms.All).Unpack(ctx, s.snapshotter)
		})
	})
	select {
	case r := <-run:
		return r.Err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// atLowPriority runs f on a thread with a lower priority, so that unpacking layers does not delay heartbeats and
// the Raft log on a small host.
func atLowPriority(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread keeps its priority and ends with the goroutine
		_ = unix.Setpriority(unix.PRIO_PROCESS, 0, 10)
		done <- f()
	}()
	return <-done
}

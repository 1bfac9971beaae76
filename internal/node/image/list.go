package image

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/storage"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/errs"
)

// created returns the image's creation time, or the Unix epoch if it has none.
func (p *part) created() time.Time {
	if p.config.Created == nil {
		return time.Unix(0, 0).UTC()
	}
	return *p.config.Created
}

// sorted returns the images, newest first.
func sorted(all map[digest.Digest]*entry) []*entry {
	return slices.SortedFunc(maps.Values(all), func(a, b *entry) int {
		return cmp.Or(b.created().Compare(a.created()), cmp.Compare(a.id, b.id))
	})
}

// List returns the images for image ls, newest first. An unknown filter is
// errdefs.ErrInvalidArgument.
func (s *Store) List(ctx context.Context, opts ListOptions) ([]image.Summary, error) {
	ctx = s.withNamespace(ctx)
	all, err := s.index.entries(ctx)
	if err != nil {
		return nil, err
	}
	selectNames, err := s.filter(ctx, opts.Filters)
	if err != nil {
		return nil, err
	}
	users, piecesOf, refCount := s.users(), map[digest.Digest]pieces{}, map[string]int{}
	for id, e := range all {
		piecesOf[id] = s.sizes.pieces(ctx, e.meta)
		for name := range piecesOf[id] {
			refCount[name]++
		}
	}
	list := []image.Summary{}
	for _, e := range sorted(all) {
		tags, digests, ok := selectNames(e)
		if !ok || !opts.All && e.filesOf() != "" {
			continue
		}
		sum := image.Summary{
			ID: e.id.String(), ParentID: e.parent, RepoTags: tags, RepoDigests: digests, Created: e.created().Unix(), Descriptor: &e.target,
			Labels: e.config.Config.Labels, Size: piecesOf[e.id].size(), SharedSize: -1, Containers: int64(len(users[e.id.String()])),
		}
		if opts.SharedSize {
			sum.SharedSize = 0
			for name, n := range piecesOf[e.id] {
				if refCount[name] > 1 {
					sum.SharedSize += n
				}
			}
		}
		if opts.Manifests {
			sum.Manifests = s.summaries(ctx, e.meta, users)
		}
		list = append(list, sum)
	}
	return list, nil
}

// Usage returns the disk usage of all images. Shared content counts once, and shipped images only
// count if a container uses them.
func (s *Store) Usage(ctx context.Context) (*image.DiskUsage, error) {
	list, err := s.List(ctx, ListOptions{All: true, SharedSize: true})
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(i image.Summary) bool {
		return i.Containers == 0 && slices.ContainsFunc(i.RepoTags, func(t string) bool { return slices.Contains(s.bundled, t) })
	})
	all, err := s.index.entries(s.withNamespace(ctx))
	if err != nil {
		return nil, err
	}
	u := &image.DiskUsage{Items: list, TotalCount: int64(len(list))}
	total, used := pieces{}, pieces{}
	for _, i := range list {
		e := all[digest.Digest(i.ID)]
		if e == nil {
			continue // removed just now
		}
		imagePieces := s.sizes.pieces(s.withNamespace(ctx), e.meta)
		maps.Copy(total, imagePieces)
		if i.Containers > 0 {
			u.ActiveCount++
			maps.Copy(used, imagePieces)
		}
	}
	u.TotalSize = total.size()
	u.Reclaimable = u.TotalSize - used.size()
	return u, nil
}

// filter converts the API's filters to a function that selects images and the names to show.
func (s *Store) filter(ctx context.Context, f filters.Filters) (func(*entry) (tags, digests []string, ok bool), error) {
	predicates := []func(*entry) bool{func(e *entry) bool { return filters.MatchesPrune(f, e.config.Config.Labels) }}
	var patterns []string
	for key, values := range f {
		for v := range values {
			switch key {
			case "label", "label!":
			case "reference":
				if _, err := path.Match(v, ""); err != nil {
					return nil, errs.Invalidf("invalid reference filter %q: %v", v, err)
				}
				patterns = append(patterns, v)
			default:
				t, err := s.predicate(ctx, key, v)
				if err != nil {
					return nil, err
				}
				predicates = append(predicates, t)
			}
		}
	}
	return func(e *entry) (tags, digests []string, ok bool) {
		for _, t := range predicates {
			if !t(e) {
				return nil, nil, false
			}
		}
		tags, digests = []string{}, []string{}
		for _, t := range e.tags {
			if matches(patterns, t) {
				tags = append(tags, reference.FamiliarString(t))
			}
		}
		// A digest is shown if it matches a pattern itself, or if a tag of its repository does.
		for _, d := range e.repoDigests() {
			ofTag := func(t reference.NamedTagged) bool { return t.Name() == d.Name() && matches(patterns, t) }
			if matches(patterns, d) || slices.ContainsFunc(e.tags, ofTag) {
				digests = append(digests, reference.FamiliarString(d))
			}
		}
		return tags, digests, len(patterns) == 0 || len(tags)+len(digests) > 0
	}, nil
}

// predicate returns the function that selects images for one filter: dangling, before, since or until.
func (s *Store) predicate(ctx context.Context, key, v string) (func(*entry) bool, error) {
	switch key {
	case "dangling":
		want, err := strconv.ParseBool(v)
		if err != nil {
			return nil, errs.Invalidf("invalid filter 'dangling=[%s]'", v)
		}
		return func(e *entry) bool { return (len(e.refs()) == 0) == want }, nil
	case "before", "since":
		f, err := s.index.find(ctx, v)
		if err != nil {
			return nil, err
		}
		if key == "before" {
			return func(e *entry) bool { return e.created().Before(f.created()) }, nil
		}
		return func(e *entry) bool { return e.created().After(f.created()) }, nil
	case "until":
		t, ok := filters.ParseTime(v, time.Now())
		if !ok {
			return nil, errs.Invalidf("invalid filter 'until=[%s]'", v)
		}
		return func(e *entry) bool { return e.created().Before(t) }, nil
	}
	return nil, errs.Invalidf("invalid filter '%s'", key)
}

// matches reports whether a name matches one of the patterns. Without patterns, every name matches.
func matches(patterns []string, n reference.Named) bool {
	if len(patterns) == 0 {
		return true
	}
	return slices.ContainsFunc(patterns, func(p string) bool { return matchesSpelling(p, n) })
}

// matchesSpelling reports whether a pattern matches a name in one of its forms: busybox is also
// library/busybox and docker.io/library/busybox.
func matchesSpelling(pattern string, n reference.Named) bool {
	if ok, _ := reference.FamiliarMatch(pattern, n); ok {
		return true
	}
	if reference.Domain(n) != "docker.io" {
		return false
	}
	pattern = strings.TrimPrefix(strings.TrimPrefix(pattern, "index."), "docker.io/")
	whole := strings.TrimPrefix(n.String(), "docker.io/")
	for _, spelling := range []string{whole, reference.Path(n), strings.TrimPrefix(whole, "library/"), reference.FamiliarName(n)} {
		if ok, _ := path.Match(pattern, spelling); ok {
			return true
		}
	}
	return false
}

// Inspect returns the details of an image. If a platform is given, they describe the image for that
// platform.
func (s *Store) Inspect(ctx context.Context, ref string, opts InspectOptions) (Inspected, error) {
	ctx = s.withNamespace(ctx)
	f, err := s.index.findWithAllNames(ctx, ref)
	if err != nil {
		return Inspected{}, err
	}
	p, err := f.forPlatform(ref, opts.Platform)
	if err != nil {
		return Inspected{}, err
	}
	r := Inspected{Parent: f.parent, InspectResponse: image.InspectResponse{
		ID: f.id.String(), RepoTags: []string{}, RepoDigests: []string{},
		Created: p.created().Format(time.RFC3339Nano), Author: p.config.Author, Config: &p.config.Config,
		Architecture: p.config.Architecture, Variant: p.config.Variant, Os: p.config.OS, OsVersion: p.config.OSVersion,
		Size: s.sizes.pieces(ctx, &meta{parts: []part{*p}}).size(), RootFS: image.RootFS{Type: p.config.RootFS.Type},
		GraphDriver: &storage.DriverData{Name: s.snapshotter, Data: map[string]string{}}, Descriptor: &f.target,
	}}
	if opts.Platform != nil {
		r.ID, r.Descriptor = p.desc.Digest.String(), &p.desc
	}
	if opts.Manifests {
		r.Manifests = s.summaries(ctx, f.meta, s.users())
	}
	for _, t := range f.tags {
		r.RepoTags = append(r.RepoTags, reference.FamiliarString(t))
	}
	for _, d := range f.repoDigests() {
		r.RepoDigests = append(r.RepoDigests, reference.FamiliarString(d))
	}
	for _, d := range p.config.RootFS.DiffIDs {
		r.RootFS.Layers = append(r.RootFS.Layers, d.String())
	}
	if n := len(p.config.History); n > 0 {
		r.Comment = p.config.History[n-1].Comment
	}
	for _, rec := range f.records {
		if rec.UpdatedAt.After(r.Metadata.LastTagTime) {
			r.Metadata.LastTagTime = rec.UpdatedAt
		}
	}
	return r, nil
}

// History returns the steps in which an image was built, newest first.
func (s *Store) History(ctx context.Context, ref string, platform *ocispec.Platform) ([]image.HistoryResponseItem, error) {
	ctx = s.withNamespace(ctx)
	f, err := s.index.findWithAllNames(ctx, ref)
	if err != nil {
		return nil, err
	}
	p, err := f.forPlatform(ref, platform)
	if err != nil {
		return nil, err
	}
	sizes, layers, packed := s.sizes.unpackedSizes(ctx, p), chains(p), p.manifest.Layers
	steps := []image.HistoryResponseItem{}
	for _, h := range p.config.History {
		item := image.HistoryResponseItem{ID: "<missing>", CreatedBy: h.CreatedBy, Comment: h.Comment}
		if h.Created != nil {
			item.Created = h.Created.Unix()
		}
		if !h.EmptyLayer && len(layers) > 0 && len(packed) > 0 {
			var unpacked bool
			if item.Size, unpacked = sizes[layers[0]]; !unpacked {
				item.Size = packed[0].Size
			}
			layers, packed = layers[1:], packed[1:]
		}
		steps = append(steps, item)
	}
	if len(steps) == 0 {
		steps = append(steps, image.HistoryResponseItem{Created: p.created().Unix(), Size: s.sizes.pieces(ctx, &meta{parts: []part{*p}}).size()})
	}
	slices.Reverse(steps)
	steps[0].ID = f.id.String()
	for _, t := range f.tags {
		steps[0].Tags = append(steps[0].Tags, reference.FamiliarString(t))
	}
	return steps, nil
}

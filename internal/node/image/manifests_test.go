//go:build root

package image

import (
	"bytes"
	"encoding/json"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	dockerimage "github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

var (
	amd = ocispec.Platform{OS: "linux", Architecture: "amd64"}
	arm = ocispec.Platform{OS: "linux", Architecture: "arm64"}
)

// twoPlatformArchive returns the archive and the id of an image for two platforms, with attestations for the
// first, as BuildKit writes it.
func twoPlatformArchive(t *testing.T, name string) (data []byte, id string) {
	t.Helper()
	files := []file{{"oci-layout", `{"imageLayoutVersion":"1.0.0"}`}}
	put := func(mediaType string, v any) ocispec.Descriptor {
		raw, isRaw := v.([]byte)
		if !isRaw {
			var err error
			if raw, err = json.Marshal(v); err != nil {
				t.Fatal(err)
			}
		}
		d := digest.FromBytes(raw)
		files = append(files, file{"blobs/sha256/" + d.Encoded(), string(raw)})
		return ocispec.Descriptor{MediaType: mediaType, Digest: d, Size: int64(len(raw))}
	}
	manifest := func(p ocispec.Platform, body string) ocispec.Descriptor {
		layer := put(ocispec.MediaTypeImageLayer, tarOf(t, file{"arch", body}))
		cfg := ocispec.Image{Platform: p, RootFS: ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{layer.Digest}}}
		layer.Annotations = map[string]string{predicateType: "https://slsa.dev/provenance/v1"} // only an attestation's layer has it
		m := ocispec.Manifest{MediaType: ocispec.MediaTypeImageManifest, Config: put(ocispec.MediaTypeImageConfig, cfg), Layers: []ocispec.Descriptor{layer}}
		m.SchemaVersion = 2
		d := put(ocispec.MediaTypeImageManifest, m)
		d.Platform = &p
		return d
	}
	first, second := manifest(amd, "amd64 "+name), manifest(arm, "arm64 "+name)
	said := manifest(ocispec.Platform{OS: "unknown", Architecture: "unknown"}, "attested "+name)
	said.Annotations = map[string]string{refType: "attestation-manifest", refDigest: first.Digest.String()}
	idx := ocispec.Index{MediaType: ocispec.MediaTypeImageIndex, Manifests: []ocispec.Descriptor{second, first, said}}
	idx.SchemaVersion = 2
	whole := put(ocispec.MediaTypeImageIndex, idx)
	whole.Annotations = map[string]string{images.AnnotationImageName: "docker.io/library/" + name}
	top := ocispec.Index{Manifests: []ocispec.Descriptor{whole}}
	top.SchemaVersion = 2
	raw, err := json.Marshal(top)
	if err != nil {
		t.Fatal(err)
	}
	return tarOf(t, append(files, file{"index.json", string(raw)})...), whole.Digest.String()
}

// kinds lists the present manifests of an image: its platforms and attestations.
func kinds(t *testing.T, s *Store, ref string) (all []string) {
	t.Helper()
	in, err := s.Inspect(t.Context(), ref, InspectOptions{Manifests: true})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range in.Manifests {
		switch {
		case !m.Available:
		case m.Kind == dockerimage.ManifestKindImage:
			all = append(all, m.ImageData.Platform.Architecture)
		default:
			all = append(all, string(m.Kind))
		}
	}
	slices.Sort(all)
	return all
}

// TestPlatforms checks that a multi-platform image keeps all platforms through load, save, tag and push, and
// that each can be inspected, pushed and removed separately.
func TestPlatforms(t *testing.T) {
	reg := realRegistry(t)
	s := newStore(t)
	data, id := twoPlatformArchive(t, "bee:1")
	load(t, s, data)
	every := []string{"amd64", "arm64", "attestation"}
	check := func(what string, s *Store, ref string, want ...string) {
		t.Helper()
		if got := kinds(t, s, ref); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", what, got, want)
		}
	}
	check("loaded", s, "bee:1", every...)
	in, err := s.Inspect(t.Context(), "bee:1@"+id, InspectOptions{Platform: &arm})
	if err != nil || in.ID == id || in.Architecture != "arm64" || in.Descriptor.MediaType != ocispec.MediaTypeImageManifest || in.Descriptor.Platform.Architecture != "arm64" {
		t.Errorf("one platform: %+v %v", in, err)
	}
	_, err = s.Inspect(t.Context(), "bee:1", InspectOptions{Platform: &ocispec.Platform{OS: "linux", Architecture: "s390x"}})
	if !errdefs.IsNotFound(err) || err.Error() != "image with reference bee:1 was found but does not provide the specified platform (linux/s390x)" {
		t.Errorf("a platform that it is not for: %v", err)
	}
	img, err := s.Resolve(t.Context(), "bee@"+id)
	if err != nil || img.ID != id || img.Config.Architecture != "amd64" || img.Manifest.Platform.Architecture != "amd64" {
		t.Errorf("to run: %+v %v", img, err)
	}

	for _, c := range []struct {
		opts AttestationOptions
		n    int
	}{{AttestationOptions{}, 1}, {AttestationOptions{Platform: &arm}, 0}, {AttestationOptions{Types: []string{"other"}}, 0}} {
		if all, err := s.Attestations(t.Context(), "bee:1", c.opts); err != nil || len(all) != c.n {
			t.Errorf("attested, by %+v: %+v %v", c.opts, all, err)
		}
	}

	if err := s.Tag(t.Context(), "bee:1", reg+"/bee:2"); err != nil {
		t.Fatal(err)
	}
	for _, only := range [][]ocispec.Platform{nil, {arm}} {
		var tar bytes.Buffer
		if err := s.Save(t.Context(), []string{reg + "/bee:2"}, &tar, only...); err != nil {
			t.Fatal(err)
		}
		other := newStore(t)
		load(t, other, tar.Bytes())
		if only == nil {
			check("saved", other, reg+"/bee:2", every...)
			continue
		}
		check("saved for one", other, reg+"/bee:2", "arm64")
		if err := other.Load(t.Context(), &tar, nil, amd); err == nil {
			t.Error("a platform missing from the archive was loaded")
		}
	}

	if err := s.Push(t.Context(), reg+"/bee:2", nil, nil, nil); err != nil {
		t.Fatal(err)
	}
	if d, err := s.Digest(t.Context(), reg+"/bee:2", nil); err != nil || !slices.EqualFunc(d.Platforms, []ocispec.Platform{arm, amd}, func(a, b ocispec.Platform) bool { return a.Architecture == b.Architecture }) {
		t.Errorf("the platforms of what was pushed: %+v %v", d.Platforms, err)
	}
	puller := newStore(t)
	if err := puller.Pull(t.Context(), reg+"/bee:2", nil, nil, nil); err != nil {
		t.Fatal(err)
	}
	check("pulled", puller, reg+"/bee:2", "amd64")
	if err := puller.Pull(t.Context(), reg+"/bee:2", &arm, nil, nil); err != nil {
		t.Fatal(err)
	}
	check("pulled for another too", puller, reg+"/bee:2", "amd64", "arm64")

	// If an image's attestations are missing, the present manifests are pushed.
	if err := puller.Tag(t.Context(), reg+"/bee:2", reg+"/both:1"); err != nil {
		t.Fatal(err)
	}
	var status string
	if err := puller.Push(t.Context(), reg+"/both:1", nil, nil, func(m jsonstream.Message) { status += m.Status + "\n" }); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(status, "Not pushed, because it is not here: attestation of ") {
		t.Errorf("push output = %s, want the skipped attestation reported", status)
	}
	if d, err := s.Digest(t.Context(), reg+"/both:1", nil); err != nil || d.Descriptor.MediaType != ocispec.MediaTypeImageIndex || len(d.Platforms) != 2 {
		t.Errorf("pushed: %+v %v", d, err)
	}

	if _, err := puller.RemovePlatforms(t.Context(), reg+"/bee:2", []ocispec.Platform{arm}, false); err != nil {
		t.Fatal(err)
	}
	check("one removed", puller, reg+"/bee:2", "amd64")
	if _, err := puller.RemovePlatforms(t.Context(), reg+"/bee:2", []ocispec.Platform{amd}, false); !errdefs.IsConflict(err) {
		t.Errorf("the last one: %v", err)
	}
	// The last manifest of an index is pushed without the index, and the client is notified.
	if err := puller.Tag(t.Context(), reg+"/bee:2", reg+"/rest:1"); err != nil {
		t.Fatal(err)
	}
	var told string
	err = puller.Push(t.Context(), reg+"/rest:1", nil, nil, func(m jsonstream.Message) {
		if m.Aux != nil {
			told = string(*m.Aux)
		}
	})
	if err != nil || !strings.Contains(told, `"manifestPushedInsteadOfIndex":true`) {
		t.Errorf("push of the remaining platform: output %s, %v; want manifestPushedInsteadOfIndex", told, err)
	}
	if d, err := s.Digest(t.Context(), reg+"/rest:1", nil); err != nil || d.Descriptor.MediaType != ocispec.MediaTypeImageManifest {
		t.Errorf("pushed: %+v %v", d, err)
	}
}

// TestUsage checks that shared layers count once, and that images shipped with the daemon count only if they
// are used.
func TestUsage(t *testing.T) {
	users := map[string][]string{}
	s := newStore(t, func(c *Config) {
		c.Keep, c.Users = []string{"own:1"}, func() map[string][]string { return users }
	})
	own, ownID := dockerArchive(t, "own", "own:1")
	load(t, s, own)
	if u, err := s.Usage(t.Context()); err != nil || u.TotalSize != 0 || u.TotalCount != 0 {
		t.Errorf("with no image in use: %+v %v", u, err)
	}
	users[ownID] = []string{"c1"}
	u, err := s.Usage(t.Context())
	if err != nil || u.TotalSize == 0 || u.Reclaimable != 0 || u.ActiveCount != 1 {
		t.Errorf("usage of an image in use = %+v, %v; want it active and not reclaimable", u, err)
	}
	one := u.TotalSize
	if _, err := s.Import(t.Context(), bytes.NewReader(tarOf(t, file{"etc/content", "own"})), "twin:1", "", nil, nil); err != nil {
		t.Fatal(err)
	}
	if u, err = s.Usage(t.Context()); err != nil || u.TotalSize >= 2*one || u.Items[0].SharedSize == 0 {
		t.Errorf("two images that share a layer use %d, one uses %d; want the layer counted once: %+v %v", u.TotalSize, one, u, err)
	}
}

// TestIndexWithRepeatedManifest checks that an index that lists one manifest very often is rejected before
// all entries are read.
func TestIndexWithRepeatedManifest(t *testing.T) {
	s := newStore(t)
	data, _ := twoPlatformArchive(t, "bee:1")
	load(t, s, data)
	ctx := s.withNamespace(t.Context())
	f, err := s.index.find(ctx, "bee:1")
	if err != nil {
		t.Fatal(err)
	}
	idx := ocispec.Index{MediaType: ocispec.MediaTypeImageIndex, Manifests: slices.Repeat([]ocispec.Descriptor{f.desc}, maxParts+1)}
	many, err := s.blobs.writeJSON(ctx, ocispec.MediaTypeImageIndex, idx)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.index.meta(ctx, many); !errdefs.IsInvalidArgument(err) {
		t.Errorf("got %v", err)
	}
}

// TestResolveFor checks that a container can be created for each present platform of an image, which is then
// in use, and not for a missing one.
func TestResolveFor(t *testing.T) {
	used := ""
	s := newStore(t, func(c *Config) {
		c.InUse = func(id string) (string, bool) { return map[string]string{used: "c1"}[id], false }
		c.Users = func() map[string][]string { return map[string][]string{used: {"c1"}} }
	})
	data, id := twoPlatformArchive(t, "bee:1")
	load(t, s, data)
	chains := map[string]bool{}
	for _, p := range []*ocispec.Platform{nil, &amd, &arm} {
		img, err := s.ResolveFor(t.Context(), "bee:1", p)
		if err != nil || img.ID != id || p != nil && (img.Config.Architecture != p.Architecture || img.Manifest.Platform.Architecture != p.Architecture) {
			t.Errorf("%v: %+v %v", p, img, err)
		}
		if _, err := s.client.SnapshotService(s.snapshotter).Stat(s.withNamespace(t.Context()), img.ChainID); err != nil {
			t.Errorf("%v: its layers: %v", p, err)
		}
		chains[img.ChainID] = true
		used = img.Manifest.Digest.String()
	}
	if len(chains) != 2 {
		t.Errorf("two platforms have the file systems %v", chains)
	}
	in, err := s.Inspect(t.Context(), "bee:1", InspectOptions{Manifests: true})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range in.Manifests {
		if m.ImageData != nil && (len(m.ImageData.Containers) == 1) != (m.ID == used) {
			t.Errorf("platform %s has the wrong containers: %v", m.ImageData.Platform.Architecture, m.ImageData.Containers)
		}
	}
	if _, err := s.RemovePlatforms(t.Context(), "bee:1", []ocispec.Platform{arm}, false); !errdefs.IsConflict(err) {
		t.Errorf("removing a platform in use: %v, want a conflict", err)
	}
	if _, err := s.RemovePlatforms(t.Context(), "bee:1", []ocispec.Platform{amd}, false); err != nil {
		t.Error(err)
	}
	if _, err := s.ResolveFor(t.Context(), "bee:1", &amd); !errdefs.IsNotFound(err) {
		t.Errorf("resolving a removed platform: %v, want not found", err)
	}
}

func TestRemoveListsOnlyLayersThatWereUnpacked(t *testing.T) {
	s := newStore(t)
	data, id := twoPlatformArchive(t, "bee:1")
	load(t, s, data)
	if _, err := s.RemovePlatforms(t.Context(), "bee:1", []ocispec.Platform{{OS: "linux", Architecture: runtime.GOARCH}}, false); err != nil {
		t.Fatal(err)
	}
	if lines, err := s.Remove(t.Context(), "bee:1", false, true); err != nil || len(lines) != 2 || lines[1].Deleted != id {
		t.Errorf("%+v, %v; want the name and the image", lines, err)
	}
}

//go:build root

package image

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"path"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// servedLayer is a layer that an image names, and what its registry sends for it.
type servedLayer struct {
	named, sent []byte
	diffID      digest.Digest
	onRequest   func() // may be nil
}

func honestLayer(t *testing.T, text string) servedLayer {
	var b bytes.Buffer
	plain, w := tarOf(t, file{"key", text}), gzip.NewWriter(&b)
	w.Write(plain)
	w.Close()

	return servedLayer{named: b.Bytes(), sent: b.Bytes(), diffID: digest.FromBytes(plain)}
}

// pullSealed serves an image from a registry of its own, and pulls it for a sealed stack.
func pullSealed(t *testing.T, s *Store, repository string, layers ...servedLayer) error {
	d, byDigest := &documentRegistry{all: map[string][]byte{}}, map[string]servedLayer{}
	image := ocispec.Image{Author: repository, Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}, RootFS: ocispec.RootFS{Type: "layers"}}
	manifest := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}}
	for _, l := range layers {
		desc := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayerGzip, Digest: digest.FromBytes(l.named), Size: int64(len(l.named))}
		d.all[desc.Digest.String()], byDigest[desc.Digest.String()] = l.sent, l
		image.RootFS.DiffIDs = append(image.RootFS.DiffIDs, l.diffID)
		manifest.Layers = append(manifest.Layers, desc)
	}
	manifest.Config = d.add(ocispec.MediaTypeImageConfig, image)
	d.add(ocispec.MediaTypeImageManifest, manifest)

	host := serveOnLoopback(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if l := byDigest[path.Base(r.URL.Path)]; l.onRequest != nil {
			l.onRequest()
		}
		d.ServeHTTP(w, r)
	}))

	return s.Pull(ForSealedTask(t.Context(), nodeapi.ImageRights{Registries: []string{host}}), host+"/"+repository, nil, nil, nil)
}

func TestASealedStackGetsOnlyLayersThatItsRegistryHas(t *testing.T) {
	s := newStore(t)
	s.firstPause = 0

	var downloads atomic.Int32
	secret, own := honestLayer(t, "of the bank"), honestLayer(t, "of the shop")
	secret.onRequest = func() { downloads.Add(1) }
	if err := pullSealed(t, s, "bank", secret); err != nil || downloads.Load() != 1 {
		t.Fatalf("%d downloads of a new layer: %v", downloads.Load(), err)
	}

	for name, c := range map[string]struct {
		named, sent []byte
		allowed     bool
	}{
		"missing":       {secret.named, nil, false},
		"other-content": {secret.named, own.sent, false},
		"other-diff-id": {own.named, own.sent, false},
		"shared":        {secret.named, secret.sent, true},
	} {
		if err := pullSealed(t, s, name, servedLayer{named: c.named, sent: c.sent, diffID: secret.diffID}); (err == nil) != c.allowed {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestASealedStackGetsNoLayerThatArrivesDuringItsPull(t *testing.T) {
	s := newStore(t)
	s.firstPause = 0

	secret, known := honestLayer(t, "of the bank"), honestLayer(t, "of all")
	if err := pullSealed(t, s, "public", known); err != nil {
		t.Fatal(err)
	}

	// The shop's registry delays the proof of one layer until the bank has pulled the other.
	known.onRequest = sync.OnceFunc(func() {
		if err := pullSealed(t, s, "bank", secret); err != nil {
			t.Error(err)
		}
	})
	err := pullSealed(t, s, "shop", servedLayer{named: secret.named, diffID: secret.diffID}, known)
	known.onRequest() // waits for the bank
	if err == nil {
		t.Error("the shop has got the bank's layer")
	}
}

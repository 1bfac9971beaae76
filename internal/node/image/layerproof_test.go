//go:build root

package image

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"path"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestASealedStackGetsOnlyLayersThatItsRegistryHas(t *testing.T) {
	pack := func(text string) (packed []byte, diffID digest.Digest) {
		var b bytes.Buffer
		plain, w := tarOf(t, file{"key", text}), gzip.NewWriter(&b)
		w.Write(plain)
		w.Close()
		return b.Bytes(), digest.FromBytes(plain)
	}
	secret, secretID := pack("of the bank")
	own, _ := pack("of the shop")
	var downloads atomic.Int32
	// serve returns an image that names a layer with the bank's files. Its registry answers with sent.
	serve := func(repository string, named, sent []byte) (host, ref string) {
		d := &documentRegistry{all: map[string][]byte{}}
		layer := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayerGzip, Digest: digest.FromBytes(named), Size: int64(len(named))}
		d.all[layer.Digest.String()] = sent
		config := d.add(ocispec.MediaTypeImageConfig, ocispec.Image{
			Author: repository, Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH},
			RootFS: ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{secretID}},
		})
		d.add(ocispec.MediaTypeImageManifest,
			ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, Config: config, Layers: []ocispec.Descriptor{layer}})
		host = serveOnLoopback(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if path.Base(r.URL.Path) == layer.Digest.String() {
				downloads.Add(1)
			}
			d.ServeHTTP(w, r)
		}))
		return host, host + "/" + repository
	}
	s := newStore(t)
	s.firstPause = 0
	pull := func(host, ref string) error {
		return s.Pull(ForSealedTask(t.Context(), nodeapi.ImageRights{Registries: []string{host}}), ref, nil, nil, nil)
	}
	if err := pull(serve("bank", secret, secret)); err != nil || downloads.Load() != 1 {
		t.Fatalf("%d downloads of a new layer: %v", downloads.Load(), err)
	}
	for name, c := range map[string]struct {
		named, sent []byte
		allowed     bool
	}{
		"missing":       {secret, nil, false},
		"other-content": {secret, own, false},
		"other-diff-id": {own, own, false},
		"shared":        {secret, secret, true},
	} {
		if err := pull(serve(name, c.named, c.sent)); (err == nil) != c.allowed {
			t.Errorf("%s: %v", name, err)
		}
	}
}

//go:build root

package image

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"net/http"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/engine/layers"
)

// TestDecompressionBombs checks that pull, import and load reject content larger than the disk before the
// disk is full, and leave nothing behind.
func TestDecompressionBombs(t *testing.T) {
	needRoot(t)
	const disk, much = 512 << 20, 600 << 20
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=512m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	l, err := layers.Open(t.Context(), layers.Config{Root: dir})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	s := New(Config{Client: l.Client, Snapshotter: l.Snapshotter})

	// One archive serves as a layer in a registry, as a file system to import, and as an image to load whose
	// first blob never ends.
	bomb := zeros(t, "layer.tar", much)
	blobs := map[string][]byte{}
	keep := func(mediaType string, data []byte) ocispec.Descriptor {
		d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(data), Size: int64(len(data))}
		blobs[d.Digest.String()] = data
		return d
	}
	config, _ := json.Marshal(ocispec.Image{Platform: ocispec.Platform{OS: "linux", Architecture: "amd64"}, RootFS: ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{digest.FromString("x")}}})
	manifest, _ := json.Marshal(ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		Config: keep(ocispec.MediaTypeImageConfig, config), Layers: []ocispec.Descriptor{keep(ocispec.MediaTypeImageLayerGzip, bomb)},
	})
	blobs["latest"] = manifest
	keep("", manifest)
	registry := fakeRegistry(t, func(w http.ResponseWriter, r *http.Request) {
		data := blobs[path.Base(r.URL.Path)]
		if data == nil {
			http.NotFound(w, r)
			return
		}
		if strings.Contains(r.URL.Path, "/manifests/") {
			w.Header().Set("Content-Type", ocispec.MediaTypeImageManifest)
		}
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
	})
	for name, take := range map[string]func() error{
		"pull":   func() error { return s.Pull(t.Context(), registry+"/bomb", nil, nil, nil) },
		"load":   func() error { return s.Load(t.Context(), bytes.NewReader(bomb), nil) },
		"import": func() error { _, err := s.Import(t.Context(), bytes.NewReader(bomb), "bomb", "", nil, nil); return err },
	} {
		t.Run(name, func(t *testing.T) {
			if err := take(); err == nil || !strings.Contains(err.Error(), "nine tenths") {
				t.Errorf("got %v, want the disk space error", err)
			}
			if err := l.Collect(t.Context()); err != nil {
				t.Error(err)
			}
			var st unix.Statfs_t
			if err := unix.Statfs(dir, &st); err != nil || st.Bavail*uint64(st.Bsize) < disk/10*9 {
				t.Errorf("%d bytes are free of %d: %v", st.Bavail*uint64(st.Bsize), disk, err)
			}
			if got := tags(t, s, nil); len(got) != 0 {
				t.Errorf("images left: %v", got)
			}
		})
	}
}

// zeros returns a small archive of a large file.
func zeros(t *testing.T, name string, size int64) []byte {
	t.Helper()
	var b bytes.Buffer
	z, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
	w := tar.NewWriter(z)
	err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: size, Typeflag: tar.TypeReg})
	chunk := make([]byte, 1<<20)
	for ; err == nil && size > 0; size -= int64(len(chunk)) {
		_, err = w.Write(chunk[:min(size, int64(len(chunk)))])
	}
	if err := errors.Join(err, w.Close(), z.Close()); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

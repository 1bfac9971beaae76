package imageref

import (
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/cluster"
)

// Files identifies the image of a file or folder that is shipped for a stack. Clients and daemons derive the same image
// from it.
type Files struct {
	Stack string
	Layer digest.Digest // of an uncompressed tar
	Size  int64         // of that tar
	// Below are the layers that Layer changes, the lowest first. If there are none, Layer has all files.
	Below []Layer
}

// Layer is an uncompressed tar with shipped files.
type Layer struct {
	Digest digest.Digest
	Size   int64
}

// FilesOf returns the image of a stack with at least one layer, the lowest first.
func FilesOf(stack string, layers []Layer) Files {
	top := len(layers) - 1
	return Files{Stack: stack, Layer: layers[top].Digest, Size: layers[top].Size, Below: layers[:top]}
}

// Layers returns all layers, the lowest first.
func (f Files) Layers() []Layer { return append(slices.Clip(f.Below), Layer{f.Layer, f.Size}) }

// Documents returns the configuration, the manifest and the index, which lists that manifest for each architecture. They
// are spelled out, since any change of their bytes would replace the tasks of all services with shipped files.
func (f Files) Documents() (config, manifest, index []byte) {
	const descriptor = `"mediaType":%q,"digest":%q,"size":%d`
	var diffIDs, layers []string
	for _, l := range f.Layers() {
		diffIDs = append(diffIDs, fmt.Sprintf("%q", l.Digest))
		layers = append(layers, fmt.Sprintf(`{`+descriptor+`}`, ocispec.MediaTypeImageLayer, l.Digest, l.Size))
	}

	config = fmt.Appendf(nil, `{"architecture":"unknown","os":"linux","config":{"Labels":{%q:%q}},`+
		`"rootfs":{"type":"layers","diff_ids":[%s]}}`, cluster.LabelFilesOf, f.Stack, strings.Join(diffIDs, ","))
	manifest = fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q,"config":{`+descriptor+`},"layers":[%s]}`,
		ocispec.MediaTypeImageManifest, ocispec.MediaTypeImageConfig, digest.FromBytes(config), len(config), strings.Join(layers, ","))
	entry := func(arch string) string {
		return fmt.Sprintf(`{`+descriptor+`,"platform":{"architecture":%q,"os":"linux"}}`,
			ocispec.MediaTypeImageManifest, digest.FromBytes(manifest), len(manifest), arch)
	}
	index = fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q,"manifests":[%s,%s]}`,
		ocispec.MediaTypeImageIndex, entry("amd64"), entry("arm64"))
	return config, manifest, index
}

// ID returns the id of the image.
func (f Files) ID() digest.Digest {
	_, _, index := f.Documents()
	return digest.FromBytes(index)
}

// Ref returns the reference by which specs name the image.
func (f Files) Ref() string { return cluster.FilesRepository + ":" + f.Stack + "@" + f.ID().String() }

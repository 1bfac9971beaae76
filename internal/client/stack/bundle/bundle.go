// Package bundle ships a file or folder of a Compose project to a swarm, as an image that services mount. Package stack
// decides what is shipped.
package bundle

import (
	"cmp"
	"maps"
	"path"

	"github.com/moby/moby/api/types/mount"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
)

// Bundle is a file or folder as Scan found it. It has the checksum, but not the content.
type Bundle struct {
	Size  int64 // bytes of all files
	Files int   // files and links

	path   string // without links
	skip   []string
	file   string // cluster.SingleFile for a file, empty for a folder
	asRoot bool
	files  imageref.Files // without the stack

	// deployed means that files is an image that services mount already.
	deployed bool
	// changes are the entries of the layer, if it lies on layers of the image base. Otherwise it has all files.
	changes []entry
	base    digest.Digest
}

func (b *Bundle) image(stack string) imageref.Files {
	f := b.files
	f.Stack = stack
	return f
}

// Changes returns the bytes of the files that are uploaded. partial is false if those are all files.
func (b *Bundle) Changes() (size int64, partial bool) {
	if b.changes == nil {
		return b.Size, false
	}

	for _, e := range b.changes {
		size += e.header.Size
	}
	return size, true
}

// Mount returns a mount of the bundle. Unless it is read-only, tasks get a copy; see cluster.LabelCopy.
func (b *Bundle) Mount(stack, target string, readOnly bool) mount.Mount {
	return mount.Mount{
		Type: mount.TypeImage, Source: b.image(stack).Ref(), Target: target, ReadOnly: readOnly,
		ImageOptions: &mount.ImageOptions{Subpath: path.Join(cluster.FilesDir, b.file)},
	}
}

// Seed returns a volume mount whose directory the node fills from the bundle while it is empty; for a single file, the
// result mounts that file in the directory. The seed stays with its directory if the caller then changes Subpath, so the
// mount of a nested folder can carry the seed of the folder above it.
func Seed(b *Bundle, stack string, volume mount.Mount) mount.Mount {
	o := *cmp.Or(volume.VolumeOptions, &mount.VolumeOptions{})
	labels := map[string]string{}
	maps.Copy(labels, o.Labels)
	labels[path.Join(cluster.LabelSeed, o.Subpath)] = b.image(stack).Ref()
	o.Labels, o.Subpath = labels, path.Join(o.Subpath, b.file)
	volume.VolumeOptions = &o
	return volume
}

// Shipped reports whether a mount is a result of Bundle.Mount.
func Shipped(m mount.Mount) bool { return m.Type == mount.TypeImage && cluster.IsFiles(m.Source) }

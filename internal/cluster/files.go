package cluster

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// A file or folder of a Compose project is shipped as an image, FilesRepository:STACK@DIGEST. Its first layer has all
// files, and further layers have the changes of later deploys.
const (
	// FilesRegistry is a reserved name, which no daemon looks up.
	FilesRegistry   = "skep.invalid"
	FilesRepository = FilesRegistry + "/files"
	// FilesDir is the only directory at the top of a layer.
	FilesDir = "files"
	// SingleFile is the name in FilesDir of a file that is shipped by itself.
	SingleFile = "file"
	// LabelFilesOf is the label of such an image that names its stack.
	LabelFilesOf = "dev.skep.files-of"

	// MaxFilesSize limits the bytes of all files, and MaxFiles the files, links and directories.
	MaxFilesSize = 1 << 30
	MaxFiles     = 500_000
	// MaxFilesLayers limits the layers of an image, and MaxFilesArchives the bytes of their archives together.
	MaxFilesLayers   = 8
	MaxFilesArchives = 2 * MaxFilesSize
)

// Labels in the options of a volume mount.
const (
	// LabelFolder has the path of the project's folder that the volume replaces. The node creates a missing subpath, and
	// lets the container's user write to it.
	LabelFolder = "com.docker.compose.folder"
	// LabelSeed has the shipped files that fill the volume while it is empty. LabelSeed/DIR fills a directory in it.
	LabelSeed = "com.docker.compose.seed"
	// LabelOwner has UID:GID:MODE of the project's folder, which an empty volume gets. The mode is octal.
	LabelOwner = "com.docker.compose.owner"
)

// IsFiles reports whether an image reference names shipped files.
func IsFiles(ref string) bool { return strings.HasPrefix(ref, FilesRepository) }

// SeedDir returns the directory of a volume that a label fills, "." for the top. ok is false for other labels.
func SeedDir(key string) (dir string, ok bool) {
	dir, ok = strings.CutPrefix(key+"/", LabelSeed+"/")
	return path.Clean(dir), ok
}

// MountedImages returns the images that mounts need: the sources of image mounts, and the seeds of volumes.
func MountedImages(mounts []mount.Mount) (refs []string) {
	for _, m := range mounts {
		if m.Type == mount.TypeImage {
			refs = append(refs, m.Source)
		} else if o := m.VolumeOptions; o != nil {
			for _, key := range slices.Sorted(maps.Keys(o.Labels)) {
				if _, ok := SeedDir(key); ok {
					refs = append(refs, o.Labels[key])
				}
			}
		}
	}
	return refs
}

// UsesProjectFiles reports whether a service mounts shipped files, or a volume that replaces a project's folder.
func UsesProjectFiles(spec *swarm.ServiceSpec) bool {
	c := spec.TaskTemplate.ContainerSpec
	isFolder := func(m mount.Mount) bool { return m.VolumeOptions != nil && m.VolumeOptions.Labels[LabelFolder] != "" }
	return c != nil && (slices.ContainsFunc(c.Mounts, isFolder) || slices.ContainsFunc(MountedImages(c.Mounts), IsFiles))
}

package cluster

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// Shipped files are files of a Compose project that a deploy has uploaded; see FilesRepository. A task that may write to
// them gets a copy, in a volume of its node. The node reports that volume only once something has been written to it.
// From then on it is kept.

const (
	// LabelCopy, followed by the target of a mount, is a container label with the key of that mount's copy. Mounts of a
	// stack that have the same key share the copy. Without the label, a writable mount has the key DefaultCopy.
	LabelCopy = "com.docker.compose.copy"
	// NoCopy is the key of files whose writes are dropped with their task.
	NoCopy = "-"
	// LabelUnwritten marks the volume of a copy until its node finds a write.
	LabelUnwritten = "com.docker.compose.unwritten"

	copySuffix = ".writes"
)

// Conflict describes the files of a copy that were set aside, because they were changed on two sides.
type Conflict struct {
	At    time.Time
	Files int
	File  string // the first
	Dir   string // in the volume
	// Database means that File is a database, of which the project's version was set aside.
	Database bool `json:",omitempty"`
}

// IsCopy reports whether the name of a volume is that of a writable copy of shipped files.
func IsCopy(volume string) bool { return strings.HasSuffix(volume, copySuffix) }

// CopyVolume returns the name of the volume for a copy.
func CopyVolume(stack, key string) string { return stack + "_" + key + copySuffix }

// KeyOfCopy is the inverse of CopyVolume.
func KeyOfCopy(stack, volume string) (key string, ok bool) {
	key = strings.TrimSuffix(strings.TrimPrefix(volume, stack+"_"), copySuffix)
	return key, validKey().MatchString(key) && CopyVolume(stack, key) == volume
}

// CopyLabel returns the container label for the copy at a target.
func CopyLabel(target string) string { return LabelCopy + path.Clean(target) }

// StackOfFiles returns the stack in the reference of shipped files, or "" for another reference.
func StackOfFiles(ref string) string {
	rest, ok := strings.CutPrefix(ref, FilesRepository+":")
	if stack, _, _ := strings.Cut(rest, "@"); ok {
		return stack
	}
	return ""
}

// DefaultCopy returns the key of the copy that a service of a stack has at a target, unless a label names another.
func DefaultCopy(stack, service, target string) string {
	name := strings.ReplaceAll(strings.TrimPrefix(service, stack+"_"), "_", "-")
	return fmt.Sprintf("%s-%.3x", name, sha256.Sum256([]byte(service+path.Clean(target))))
}

// validKey has no underscore, so that a key cannot name a volume of a stack with a longer name.
var validKey = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9.-]{0,99}$`)
})

// CopyKey returns the key of the copy for a mount of a service with container labels, or "" if the mount has none.
func CopyKey(service string, labels map[string]string, m mount.Mount) string {
	mountsShippedFiles := m.Type == mount.TypeImage && m.ImageOptions != nil && StackOfFiles(m.Source) != "" &&
		(m.ImageOptions.Subpath == FilesDir || m.ImageOptions.Subpath == FilesDir+"/"+SingleFile)
	if !mountsShippedFiles {
		return ""
	}
	switch key := labels[CopyLabel(m.Target)]; {
	case validKey().MatchString(key):
		return key
	case key == NoCopy || m.ReadOnly:
		return ""
	}
	return DefaultCopy(StackOfFiles(m.Source), service, m.Target)
}

// Copies returns the mounts of shipped files for which the tasks of a spec get a writable copy, as mounts of the volume
// with that copy.
func Copies(spec *swarm.ServiceSpec) (all []mount.Mount) {
	for _, m := range MountsOf(spec) {
		if key := CopyKey(spec.Name, spec.TaskTemplate.ContainerSpec.Labels, m); key != "" {
			all = append(all, mount.Mount{Type: mount.TypeVolume, Source: CopyVolume(StackOfFiles(m.Source), key), Target: m.Target, ReadOnly: m.ReadOnly})
		}
	}
	return all
}

// WritesToVolume reports whether the tasks of a spec may write to a volume on their node's disk, or to a copy.
func WritesToVolume(spec *swarm.ServiceSpec) bool {
	return slices.ContainsFunc(slices.Concat(MountsOf(spec), Copies(spec)), func(m mount.Mount) bool { return OnNodeDisk(m) && !m.ReadOnly })
}

// WithCopiesOf returns the container labels of a spec, with a label for the key of each copy. A service of another name
// needs these to share the copies, since the default key depends on the service's name.
func WithCopiesOf(spec *swarm.ServiceSpec) map[string]string {
	labels := spec.TaskTemplate.ContainerSpec.Labels
	for _, m := range MountsOf(spec) {
		if key := CopyKey(spec.Name, labels, m); key != "" {
			labels = maps.Collect(maps.All(labels)) // unlike maps.Clone, this never returns nil
			labels[CopyLabel(m.Target)] = key
		}
	}
	return labels
}

package cluster

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// These values of LayerDatabase.Kind have no server. Uploads is a folder with files to which a database of the same
// container may refer.
const SQLite, Uploads = "SQLite", "uploads"

// LayerRetention is how long a node keeps an ended container because of a LayerDatabase.
const LayerRetention = 30 * 24 * time.Hour

// LayerDatabase is a database in the writable layer of a task's container, which would be deleted with that.
type LayerDatabase struct {
	// The node reports the first fields. Container and Task are ids, and Service is a name.
	Container, Task, Service string
	// Kind is SQLite, Uploads, or the kind of server as in VolumeCopy.Database.
	Kind string
	// Path is a directory that a volume can replace or, if IsFile is set, a file that lies beside others of the image.
	Path   string
	IsFile bool `json:",omitempty"`
	// Started and Ended are the times of the container by its node's clock. Ended is zero while it runs.
	Started time.Time
	Ended   time.Time `json:",omitzero"`
	// Written is the time of the last write that the node knew of when it last reported. It is zero except for SQLite.
	Written time.Time `json:",omitzero"`
	// Err is the error of the last attempt to copy the database to Volume.
	Err string `json:",omitempty"`

	// Stack is the stack of the service if that has revisions and the service is no job. Only then does the database stop
	// deploys, and outlast its task.
	Stack string `json:",omitempty"`
	// Volume is the volume that gets the database once the container has ended, or "". It is Awaited until then.
	Volume string `json:",omitempty"`
	// Released means that the database has been copied or given up, so that its container may be deleted.
	Released bool `json:",omitempty"`
}

// Runs reports whether the container has not ended.
func (d LayerDatabase) Runs() bool { return d.Ended.IsZero() }

// ShortID returns the id of the container as commands show it.
func (d LayerDatabase) ShortID() string { return fmt.Sprintf("%.12s", d.Container) }

// Subject returns the Risk.Subject for the loss of the database.
func (d LayerDatabase) Subject() string { return d.Service + ":" + d.Path }

// String returns words such as "the SQLite database /app/db.sqlite3".
func (d LayerDatabase) String() string {
	switch {
	case d.Kind == Uploads:
		return "the folder " + d.Path
	case d.IsFile:
		return "the " + d.Kind + " database " + d.Path
	}

	return "the " + d.Kind + " database in " + d.Path
}

// Shareable reports whether several processes can write to the database at the same time.
func (d LayerDatabase) Shareable() bool { return d.Kind == SQLite || d.Kind == Uploads }

// KeptPath is a path of a service that a setting of its stack puts into a volume.
type KeptPath struct {
	ServiceRef
	// Path and IsFile are as in LayerDatabase.
	Path   string
	IsFile bool `json:",omitempty"`
	// Volume is the name of the volume in the swarm.
	Volume string
	// Shared means that the other services with the same image get the volume too. Others are the names of those that had
	// it at first, which keep the volume whatever becomes of their images.
	Shared bool     `json:",omitempty"`
	Others []string `json:",omitempty"`
}

var notInPathNames = regexp.MustCompile(`[^a-z0-9]+`)

// VolumeNameOf returns the name that a stack's volume for a path has in a Compose file, such as var-data for /var/data.
func VolumeNameOf(file string) string {
	const maxLength = 100

	name := strings.Trim(notInPathNames.ReplaceAllString(strings.ToLower(file), "-"), "-")
	if name == "" || len(name) > maxLength {
		return fmt.Sprintf("data-%.4x", sha256.Sum256([]byte(file)))
	}

	return name
}

// KeptFile returns how a file beside the code is kept: the VolumeNameOf its volume, the folder at which that is mounted,
// and the entry of the label skep.link.
func KeptFile(file string) (volume, folder, link string) {
	volume = VolumeNameOf(file)
	folder = "/var/lib/skep-data/" + volume

	return volume, folder, labels.FileLink{Path: file, Target: path.Join(folder, path.Base(file))}.String()
}

// Within reports whether a clean path is a directory or lies below it.
func Within(file, dir string) bool {
	return strings.HasPrefix(file+"/", strings.TrimSuffix(path.Clean(dir), "/")+"/")
}

// MountAt returns the innermost of the mounts that contain a clean path.
func MountAt(mounts []mount.Mount, file string) (innermost mount.Mount, found bool) {
	for _, m := range mounts {
		if Within(file, m.Target) && (!found || Within(path.Clean(m.Target), innermost.Target)) {
			innermost, found = m, true
		}
	}

	return innermost, found
}

// KeepsPath reports whether a spec has a mount or a link for a path, so that the container's layer does not get it.
func KeepsPath(spec *swarm.ServiceSpec, file string) bool {
	_, mounted := MountAt(MountsOf(spec), file)
	isLink := func(l labels.FileLink) bool { return l.Path == file }

	return mounted || slices.ContainsFunc(labels.Parse(spec.Labels).Link, isLink)
}

// SameImage reports whether two specs run the same image, perhaps under different names.
func SameImage(a, b *swarm.ServiceSpec) bool {
	identity := func(spec *swarm.ServiceSpec) string {
		image := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Image
		return image[strings.LastIndex(image, "@")+1:]
	}

	return identity(a) == identity(b)
}

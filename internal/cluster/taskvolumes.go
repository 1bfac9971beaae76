package cluster

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/template"
)

// NamedVolumes returns the mounts of a spec whose data is a named volume on the node's disk, as far as the spec tells.
func NamedVolumes(spec *swarm.ServiceSpec) (all []mount.Mount) {
	for _, m := range MountsOf(spec) {
		if OnNodeDisk(m) && m.Source != "" {
			all = append(all, m)
		}
	}
	return all
}

// OnNodeDisk reports whether a mount is a volume on the node's disk. With driver options, such as those for NFS, or with
// a plugin, the data may be elsewhere.
func OnNodeDisk(m mount.Mount) bool {
	o := m.VolumeOptions
	return m.Type == mount.TypeVolume && (o == nil || o.DriverConfig == nil ||
		len(o.DriverConfig.Options) == 0 && slices.Contains([]string{"", "local", "default"}, o.DriverConfig.Name))
}

// MountsOf returns the mounts of a spec, which may be nil.
func MountsOf(spec *swarm.ServiceSpec) []mount.Mount {
	if spec == nil || spec.TaskTemplate.ContainerSpec == nil {
		return nil
	}
	return spec.TaskTemplate.ContainerSpec.Mounts
}

// VolumeName expands the source of a mount for a task. n may be nil. It returns "" if the name depends on a node that is
// not known, or is no name of a volume.
func VolumeName(source string, s *Service, t *Task, n *Node) string {
	if !strings.Contains(source, "{{") {
		return source
	}
	if name := ExpandForTask(source, s, t, n); ValidVolumeName(name) {
		return name
	}
	return ""
}

// ExpandForTask expands a template as the node of a task does. It returns "" if that fails, or if n is nil and the result
// depends on the node.
func ExpandForTask(source string, s *Service, t *Task, n *Node) string {
	if !strings.Contains(source, "{{") {
		return source
	}
	const unknown = "\x00"
	var data template.Task
	data.Service.ID, data.Service.Name, data.Service.Labels = s.ID, s.Spec.Name, s.Spec.Labels
	data.Node.ID, data.Node.Hostname, data.Task.ID, data.Task.Name = unknown, unknown, unknown, unknown
	data.Node.Platform.Architecture, data.Node.Platform.OS = unknown, unknown
	if n != nil && n.Description != nil {
		data.Node.ID, data.Node.Hostname, data.Task.ID, data.Task.Name = n.ID, n.Description.Hostname, t.ID, t.Name(s.Spec.Name)
		data.Node.Platform.Architecture, data.Node.Platform.OS = n.Description.Platform.Architecture, n.Description.Platform.OS
	}
	// A task without a slot number, as of a global service, has its node's id in that place.
	if data.Task.Slot = data.Node.ID; t.Number() > 0 {
		data.Task.Slot = strconv.Itoa(t.Number())
	}
	parsed, err := template.ForTask(source)
	if err != nil {
		return ""
	}
	name, err := parsed.Expand(&data)
	if err != nil || strings.Contains(name, unknown) {
		return ""
	}
	return name
}

var volumeName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]+$`)

// ValidVolumeName reports whether a local volume can have a name.
func ValidVolumeName(name string) bool { return len(name) <= 255 && volumeName.MatchString(name) }

// WrittenVolumes returns the named volumes that a spec may write to.
func WrittenVolumes(spec *swarm.ServiceSpec) (names []string) {
	for _, m := range MountsOf(spec) {
		if m.Type == mount.TypeVolume && m.Source != "" && !m.ReadOnly {
			names = append(names, m.Source)
		}
	}

	return names
}

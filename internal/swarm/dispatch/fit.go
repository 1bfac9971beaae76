package dispatch

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Limits of texts from a node. The node applies them before it sends a status, because the manager
// closes the session of a node that exceeds them.
const (
	maxText       = 4 << 10
	nodeChunkLen  = 32 << 10 // approximate size of a message from a node
	maxStatusSize = 64 << 10
	// partsPerMessage limits the usage in a message. A part has at most 0.6 KB.
	partsPerMessage = 100
)

// printable returns at most maxText bytes of s as valid UTF-8 without control characters.
func printable(s string) string {
	return sanitize.Text(sanitize.Cut(s, maxText))
}

// makePrintable replaces the control characters in a node's description, because clients print its texts.
func makePrintable(d *swarm.NodeDescription) {
	texts := []*string{&d.Hostname, &d.Platform.Architecture, &d.Platform.OS, &d.Engine.EngineVersion}
	for i := range d.Engine.Plugins {
		texts = append(texts, &d.Engine.Plugins[i].Type, &d.Engine.Plugins[i].Name)
	}
	for _, r := range d.Resources.GenericResources {
		if r.NamedResourceSpec != nil {
			texts = append(texts, &r.NamedResourceSpec.Kind, &r.NamedResourceSpec.Value)
		}
		if r.DiscreteResourceSpec != nil {
			texts = append(texts, &r.DiscreteResourceSpec.Kind)
		}
	}
	for _, text := range texts {
		*text = sanitize.Text(*text)
	}
	labels := make(map[string]string, len(d.Engine.Labels))
	for key, value := range d.Engine.Labels {
		labels[sanitize.Text(key)] = sanitize.Text(value)
	}
	if len(labels) > 0 {
		d.Engine.Labels = labels
	}
}

// fitDisk shortens the warning about a disk to one printable line.
func fitDisk(d cluster.DiskState) cluster.DiskState {
	d.Warning = sanitize.Summary(printable(d.Warning), cluster.MaxDiskWarning)
	return d
}

// truncateStatus shortens a status to what managers accept. If there are too many ports, their
// names are removed, not the ports.
func truncateStatus(st *cluster.Status) {
	st.Message, st.Err = printable(st.Message), printable(st.Err)
	if statusSize(st) <= maxStatusSize {
		return
	}
	ports := make([]swarm.PortConfig, len(st.Ports))
	for i, p := range st.Ports {
		p.Name = ""
		ports[i] = p
	}
	st.Ports = ports
}

// statusSize returns the approximate size of a status in a message and in the log.
func statusSize(st *cluster.Status) int {
	n := 192 + len(st.Message) + len(st.Err) + len(st.ContainerID)
	for _, p := range st.Ports {
		n += 80 + len(p.Name)
	}
	return n
}

// statusesPerMessage returns how many statuses fit into one message, at least one.
func statusesPerMessage(all []TaskStatus) (n int) {
	for size := 0; n < len(all); n++ {
		if size += statusSize(&all[n].Status); size > nodeChunkLen && n > 0 {
			return n
		}
	}
	return n
}

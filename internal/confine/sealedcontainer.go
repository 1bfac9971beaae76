package confine

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// LabelSeal is set by nodes on the container of a sealed task. Its value is the stack.
const LabelSeal = swarmPrefix + "task.seal"

// Sealing checks a container against the seals of the swarm, whoever has written its spec. The zero Sealing
// allows everything.
type Sealing struct {
	Stack string // the sealed stack of the task, or ""
	Seals cluster.Seals
}

// CheckContainer returns an error if a container, whose templates are expanded, does not fit its seal or refers to a
// sealed stack from outside. req does not have the mounts of secrets, configs and a replica's volumes yet.
func (s Sealing) CheckContainer(spec *swarm.TaskSpec, req *container.CreateRequest, networks []*nodeapi.WantedNetwork) error {
	var found Options
	hc := req.HostConfig
	if s.Stack != "" {
		found = slices.Concat(SealedTasks(spec), Container(hc, &cluster.ClientRights{}))
		found.add(len(hc.PortBindings) > 0, "a port in host mode")
		found.add(len(networks) == 0, "the default bridge")
	}
	found.add(s.foreignLabel(req.Labels), "the label of the stack %s", req.Labels[cluster.LabelStack])
	for _, n := range networks {
		door := n.Driver == "overlay" && slices.Contains(s.Seals[s.Stack].DoorNetworks(), n.ID)
		for _, key := range slices.Sorted(maps.Keys(hc.Sysctls)) { // it could answer for the addresses of the other stack
			found.add(door && strings.Contains(key, "proxy_arp"), "the sysctl %s and an allowed connection to a service", key)
		}
		shared := n.Ingress || n.ID == network.NetworkNone || door
		found.add(!shared && (s.Seals.OwnerOf(n.Name) != s.Stack || s.Stack != "" && n.Driver != "overlay"), "the network %s", n.Name)
	}
	for _, m := range hc.Mounts {
		if m.Type != mount.TypeVolume {
			continue
		}
		found.add(m.Source != "" && s.Seals.OwnerOf(m.Source) != s.Stack, "the volume %s", m.Source)
		volumeLabels := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels
		found.add(s.foreignLabel(volumeLabels), "a volume with the label of the stack %s", volumeLabels[cluster.LabelStack])
	}
	return s.refuse(found)
}

// CheckVolume returns an error if the container may not mount a volume that exists. A volume without a name of the stack
// is its own if it has its label, like an anonymous one.
func (s Sealing) CheckVolume(v *volume.Volume) error {
	var found Options
	owner := cmp.Or(s.Seals.OwnerOf(v.Name), s.sealedLabel(v.Labels))
	found.add(owner != s.Stack, "the volume %s", v.Name)
	found.add(s.foreignLabel(v.Labels), "the volume %s of the stack %s", v.Name, v.Labels[cluster.LabelStack])
	found.add(s.Stack != "" && (v.Driver != "local" || len(v.Options) > 0), "the volume %s, which has a driver or options", v.Name)
	return s.refuse(found)
}

// CheckFiles returns an error if the container may not mount an image with these labels, or fill a volume from it. The
// image's name says nothing, since a digest finds it under any name.
func (s Sealing) CheckFiles(imageLabels map[string]string) error {
	switch stack := imageLabels[cluster.LabelFilesOf]; {
	case stack == s.Stack || s.Stack == "" && s.Seals[stack] == nil:
		return nil
	case stack == "":
		return s.refuse(Named("a mounted image other than its own files"))
	default:
		return s.refuse(Named("the files of the stack %s", stack))
	}
}

// VolumeLabels returns the labels for a volume that is created for the container.
func (s Sealing) VolumeLabels(all map[string]string) map[string]string {
	if s.Stack == "" {
		return all
	}
	own := map[string]string{}
	maps.Copy(own, all)
	own[cluster.LabelStack] = s.Stack
	return own
}

// ImageLabels returns the labels that the container gets from its image: none that moves it across the border of a seal.
func (s Sealing) ImageLabels(all map[string]string) map[string]string {
	if s.Stack == "" && !s.foreignLabel(all) {
		return all
	}
	return withoutIdentity(all, true)
}

// sealedLabel returns the stack in labels if it is sealed, or "".
func (s Sealing) sealedLabel(all map[string]string) string {
	if stack := all[cluster.LabelStack]; s.Seals[stack] != nil {
		return stack
	}
	return ""
}

// foreignLabel reports whether labels name a stack on the other side of a seal's border.
func (s Sealing) foreignLabel(all map[string]string) bool {
	stack := all[cluster.LabelStack]
	return stack != "" && stack != s.Stack && (s.Stack != "" || s.Seals[stack] != nil)
}

func (s Sealing) refuse(found Options) error {
	switch {
	case len(found) == 0:
		return nil
	case s.Stack == "":
		return errs.Deniedf("only a task of its sealed stack may have %s", found)
	}
	return errs.Deniedf("a task of the sealed stack %s cannot have %s", s.Stack, found)
}

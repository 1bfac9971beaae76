package httpapi

import (
	"cmp"
	"maps"
	"net/http"
	"slices"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/system"

	imagestore "github.com/skep-dev/skep/internal/node/image"
)

// The functions below convert answers for clients of older API versions.

// legacyContainers removes the fields that are newer than the client's version.
func legacyContainers(r *http.Request, list []container.Summary) []container.Summary {
	for i := range list {
		if apiBefore(r, "1.48") {
			list[i].ImageManifestDescriptor = nil
		}
		if apiBefore(r, "1.52") {
			list[i].Health = nil
		}
	}
	return list
}

// withShortIDs returns a container's networks with its short id and host name as aliases in each
// user-defined network. Clients older than 1.45 expect them.
func withShortIDs(c container.InspectResponse) *container.NetworkSettings {
	if c.NetworkSettings == nil || c.Config == nil {
		return c.NetworkSettings
	}
	old := *c.NetworkSettings
	old.Networks = maps.Clone(old.Networks)
	for name, ep := range old.Networks {
		if ep == nil || !container.NetworkMode(name).IsUserDefined() {
			continue
		}
		ep = ep.Copy()
		for _, alias := range []string{c.ID[:min(12, len(c.ID))], c.Config.Hostname} {
			if !slices.Contains(ep.Aliases, alias) {
				ep.Aliases = append(ep.Aliases, alias)
			}
		}
		old.Networks[name] = ep
	}
	return &old
}

// legacyContainer adds the fields that clients older than 1.52 read: the address in the default bridge
// outside the list of networks, the requested MAC address, and the storage driver by its old name.
func legacyContainer(c container.InspectResponse, mac string) (any, error) {
	if c.NetworkSettings == nil {
		return c, nil
	}
	fields := map[string]any{
		"Bridge": "", "HairpinMode": false, "LinkLocalIPv6Address": "", "LinkLocalIPv6PrefixLen": 0,
		"EndpointID": "", "Gateway": "", "GlobalIPv6Address": "", "GlobalIPv6PrefixLen": 0,
		"IPAddress": "", "IPPrefixLen": 0, "IPv6Gateway": "", "MacAddress": "",
	}
	if ep := c.NetworkSettings.Networks["bridge"]; ep != nil {
		fields["EndpointID"] = ep.EndpointID
		fields["MacAddress"] = ep.MacAddress.String()
		fields["IPPrefixLen"] = ep.IPPrefixLen
		if ep.IPAddress.IsValid() {
			fields["IPAddress"] = ep.IPAddress.String()
		}
		if ep.Gateway.IsValid() {
			fields["Gateway"] = ep.Gateway.String()
		}
		fields["GlobalIPv6PrefixLen"] = ep.GlobalIPv6PrefixLen
		if ep.GlobalIPv6Address.IsValid() {
			fields["GlobalIPv6Address"] = ep.GlobalIPv6Address.String()
		}
		if ep.IPv6Gateway.IsValid() {
			fields["IPv6Gateway"] = ep.IPv6Gateway.String()
		}
	}
	settings, err := patchJSON(c.NetworkSettings, fields)
	if err != nil {
		return nil, err
	}
	driver := map[string]any{"Name": c.Driver, "Data": nil}
	fields = map[string]any{"NetworkSettings": settings, "GraphDriver": driver, "Storage": nil}
	if mac != "" && c.Config != nil {
		if fields["Config"], err = patchJSON(c.Config, map[string]any{"MacAddress": mac}); err != nil {
			return nil, err
		}
	}
	return patchJSON(c, fields)
}

// legacyImages converts a list of images to the client's version.
func legacyImages(r *http.Request, list []image.Summary) ([]any, error) {
	converted := make([]any, 0, len(list))
	for _, img := range list {
		img.RepoTags, img.RepoDigests = orEmpty(img.RepoTags), orEmpty(img.RepoDigests)
		if apiBefore(r, "1.51") {
			img.Containers = -1 // not counted
		}
		if apiBefore(r, "1.48") {
			img.Descriptor = nil
		}
		if !apiBefore(r, "1.44") {
			converted = append(converted, img)
			continue
		}
		if apiBefore(r, "1.43") && len(img.RepoTags) == 0 && len(img.RepoDigests) == 0 {
			img.RepoTags, img.RepoDigests = []string{"<none>:<none>"}, []string{"<none>@<none>"}
		}
		old, err := patchJSON(img, map[string]any{"VirtualSize": img.Size})
		if err != nil {
			return nil, err
		}
		converted = append(converted, old)
	}
	return converted, nil
}

// legacyImage adds the fields that versions before 1.52 have even if they are empty.
func legacyImage(r *http.Request, img imagestore.Inspected) (any, error) {
	if apiBefore(r, "1.48") {
		img.Descriptor = nil
	}
	fields := map[string]any{"Parent": img.Parent, "Comment": img.Comment, "DockerVersion": "", "Author": img.Author}
	if apiBefore(r, "1.44") {
		fields["VirtualSize"] = img.Size
	}
	if c := img.Config; c != nil {
		config, err := patchJSON(c, map[string]any{
			"Cmd": c.Cmd, "Entrypoint": c.Entrypoint, "Env": c.Env, "Labels": c.Labels, "OnBuild": c.OnBuild,
			"User": c.User, "Volumes": c.Volumes, "WorkingDir": c.WorkingDir,
		})
		if err != nil {
			return nil, err
		}
		fields["Config"] = config
	}
	if apiBefore(r, "1.45") { // docker-compose 1.29 cannot recreate containers without it
		fields["ContainerConfig"] = cmp.Or(img.Config, &dockerspec.DockerOCIImageConfig{})
	}
	return patchJSON(img, fields)
}

// legacyInfo adds the fields of versions before 1.50. skep does not need bridge-nf-call-iptables, but old clients print
// a warning if it is false. From 1.48 on, Docker always says false.
func legacyInfo(r *http.Request, info system.Info) (any, error) {
	bridged := apiBefore(r, "1.48")
	fields := map[string]any{"BridgeNfIptables": bridged, "BridgeNfIp6tables": bridged}
	if apiBefore(r, "1.49") {
		fields["FirewallBackend"] = nil
		for name, c := range map[string]system.Commit{"ContainerdCommit": info.ContainerdCommit, "RuncCommit": info.RuncCommit, "InitCommit": info.InitCommit} {
			fields[name] = map[string]string{"ID": c.ID, "Expected": c.ID}
		}
	}
	return patchJSON(info, fields)
}

// legacyUsage returns the fields in which versions before 1.52 report the disk usage.
func legacyUsage(du system.DiskUsage) map[string]any {
	old := map[string]any{}
	if du.ContainerUsage != nil {
		old["Containers"] = orEmpty(du.ContainerUsage.Items)
	}
	if du.ImageUsage != nil {
		old["Images"] = orEmpty(du.ImageUsage.Items)
		old["LayersSize"] = du.ImageUsage.TotalSize
	}
	if du.VolumeUsage != nil {
		old["Volumes"] = orEmpty(du.VolumeUsage.Items)
	}
	if du.BuildCacheUsage != nil {
		old["BuildCache"] = orEmpty(du.BuildCacheUsage.Items)
		old["BuilderSize"] = du.BuildCacheUsage.TotalSize
	}
	return old
}

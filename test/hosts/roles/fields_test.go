//go:build root

package roles

import (
	"encoding"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
)

// classes has each field of the requests for new objects. Those before the bar are checked by packages access and confine.
// The others give no access to a host or to another stack.
var classes = map[string]string{
	"container.CreateRequest": "Config HostConfig NetworkingConfig |",
	"container.Config": `Labels Image | Hostname Domainname User AttachStdin AttachStdout AttachStderr ExposedPorts Tty OpenStdin StdinOnce
		Env Cmd Healthcheck ArgsEscaped Volumes WorkingDir Entrypoint NetworkDisabled OnBuild StopSignal StopTimeout Shell`,
	"container.HostConfig": `Binds LogConfig NetworkMode VolumeDriver VolumesFrom Annotations CapAdd CgroupnsMode IpcMode Cgroup Links
		OomScoreAdj PidMode Privileged SecurityOpt UTSMode UsernsMode Runtime Resources Mounts MaskedPaths ReadonlyPaths Tmpfs
		PortBindings Sysctls | ContainerIDFile RestartPolicy AutoRemove ConsoleSize CapDrop DNS DNSOptions DNSSearch ExtraHosts GroupAdd
		PublishAllPorts ReadonlyRootfs StorageOpt ShmSize Umask Isolation Init`,
	"container.Resources": `CgroupParent Devices DeviceCgroupRules DeviceRequests BlkioWeightDevice BlkioDeviceReadBps
		BlkioDeviceWriteBps BlkioDeviceReadIOps BlkioDeviceWriteIOps | CPUShares Memory NanoCPUs BlkioWeight CPUPeriod CPUQuota
		CPURealtimePeriod CPURealtimeRuntime CpusetCpus CpusetMems MemoryReservation MemorySwap MemorySwappiness OomKillDisable
		PidsLimit Ulimits CPUCount CPUPercent IOMaximumIOps IOMaximumBandwidth`,
	"container.LogConfig":     "Type Config |",
	"container.RestartPolicy": "| Name MaximumRetryCount",
	"container.DeviceMapping": "PathOnHost PathInContainer CgroupPermissions |",
	"container.DeviceRequest": "Driver Count DeviceIDs Capabilities Options |",
	"v1.HealthcheckConfig":    "| Test Interval Timeout StartPeriod StartInterval Retries",
	"units.Ulimit":            "| Name Hard Soft",
	"blkiodev.WeightDevice":   "Path | Weight",
	"blkiodev.ThrottleDevice": "Path | Rate",

	"mount.Mount":          "Type Source VolumeOptions | Target ReadOnly Consistency BindOptions ImageOptions TmpfsOptions ClusterOptions",
	"mount.VolumeOptions":  "Labels DriverConfig Subpath | NoCopy",
	"mount.Driver":         "Name Options |",
	"mount.BindOptions":    "Propagation | NonRecursive CreateMountpoint ReadOnlyNonRecursive ReadOnlyForceRecursive",
	"mount.ImageOptions":   "| Subpath",
	"mount.TmpfsOptions":   "| SizeBytes Mode Options",
	"mount.ClusterOptions": "|",

	"network.NetworkingConfig": "EndpointsConfig |",
	"network.EndpointSettings": `NetworkID EndpointID IPAMConfig Links | Aliases DriverOpts GwPriority Gateway IPAddress MacAddress
		IPPrefixLen IPv6Gateway GlobalIPv6Address GlobalIPv6PrefixLen DNSNames`,
	"network.EndpointIPAMConfig": "LinkLocalIPs | IPv4Address IPv6Address",
	"network.PortBinding":        "HostPort HostIP |",
	"network.CreateRequest":      "Name Driver Scope IPAM Ingress ConfigOnly ConfigFrom Options Labels | EnableIPv4 EnableIPv6 Internal Attachable",
	"network.IPAM":               "Driver Config | Options",
	"network.IPAMConfig":         "Subnet IPRange Gateway AuxAddress |",
	"network.ConfigReference":    "Network |",

	"volume.CreateRequest":       "Name Driver DriverOpts Labels ClusterVolumeSpec |",
	"volume.ClusterVolumeSpec":   "Group Secrets AccessMode | AccessibilityRequirements CapacityRange Availability",
	"volume.AccessMode":          "MountVolume | Scope Sharing BlockVolume",
	"volume.TypeMount":           "FsType MountFlags |",
	"volume.TypeBlock":           "|",
	"volume.Secret":              "Secret | Key",
	"volume.TopologyRequirement": "| Requisite Preferred",
	"volume.Topology":            "| Segments",
	"volume.CapacityRange":       "| RequiredBytes LimitBytes",

	"swarm.ServiceSpec": "Annotations TaskTemplate | Mode UpdateConfig RollbackConfig EndpointSpec",
	"swarm.Annotations": "Name Labels |",
	"swarm.TaskSpec":    "ContainerSpec PluginSpec NetworkAttachmentSpec Networks LogDriver Runtime Resources | RestartPolicy Placement ForceUpdate",
	"swarm.ContainerSpec": `Labels Image Privileges Mounts Secrets Configs CapabilityAdd OomScoreAdj Sysctls | Command Args Hostname Env Dir User
		Groups Init StopSignal TTY OpenStdin ReadOnly StopGracePeriod Healthcheck Hosts DNSConfig Isolation CapabilityDrop Ulimits`,
	"swarm.Privileges":                   "CredentialSpec SELinuxContext Seccomp AppArmor | NoNewPrivileges",
	"swarm.CredentialSpec":               "Config | File Registry",
	"swarm.SELinuxContext":               "Disable User Role Type Level |",
	"swarm.SeccompOpts":                  "Mode | Profile",
	"swarm.AppArmorOpts":                 "Mode |",
	"swarm.DNSConfig":                    "| Nameservers Search Options",
	"swarm.SecretReference":              "SecretID SecretName | File",
	"swarm.SecretReferenceFileTarget":    "| Name UID GID Mode",
	"swarm.ConfigReference":              "ConfigID ConfigName | File Runtime",
	"swarm.ConfigReferenceFileTarget":    "| Name UID GID Mode",
	"swarm.ConfigReferenceRuntimeTarget": "|",
	"swarm.RuntimeSpec":                  "| Name Remote Privileges Disabled Env", // refused as a whole
	"swarm.RuntimePrivilege":             "| Name Description Value",
	"swarm.NetworkAttachmentSpec":        "ContainerID |",
	"swarm.NetworkAttachmentConfig":      "Target Aliases | DriverOpts",
	"swarm.Driver":                       "Name Options |",
	"swarm.ResourceRequirements":         "Reservations | Limits SwapBytes MemorySwappiness",
	"swarm.Resources":                    "GenericResources | NanoCPUs MemoryBytes",
	"swarm.Limit":                        "| NanoCPUs MemoryBytes Pids",
	"swarm.GenericResource":              "NamedResourceSpec DiscreteResourceSpec |",
	"swarm.NamedGenericResource":         "Kind | Value",
	"swarm.DiscreteGenericResource":      "Kind | Value",
	"swarm.RestartPolicy":                "| Condition Delay MaxAttempts Window",
	"swarm.Placement":                    "| Constraints Preferences MaxReplicas Platforms",
	"swarm.PlacementPreference":          "| Spread",
	"swarm.SpreadOver":                   "| SpreadDescriptor",
	"swarm.Platform":                     "| Architecture OS",
	"swarm.ServiceMode":                  "| Replicated Global ReplicatedJob GlobalJob",
	"swarm.ReplicatedService":            "| Replicas",
	"swarm.GlobalService":                "|",
	"swarm.ReplicatedJob":                "| MaxConcurrent TotalCompletions",
	"swarm.GlobalJob":                    "|",
	"swarm.UpdateConfig":                 "| Parallelism Delay FailureAction Monitor MaxFailureRatio Order",
	"swarm.EndpointSpec":                 "| Mode Ports",
	"swarm.PortConfig":                   "| Name Protocol TargetPort PublishedPort PublishMode",
}

// requestTypes are the bodies of the routes that create objects.
var requestTypes = map[string]any{
	"/containers/create": container.CreateRequest{}, "/services/create": swarm.ServiceSpec{},
	"/volumes/create": volume.CreateRequest{}, "/networks/create": network.CreateRequest{},
}

// textField is a place for a string in the JSON of a request.
type textField struct {
	// path has the names of JSON's members. "[]" is the first element of a list, "{}" a value of a map, and "{key}" its key.
	path    []string
	checked bool
}

// textFields returns the places for strings in a type. It fails the test for a field that is not classified.
func textFields(t *testing.T, typ reflect.Type, at textField) (all []textField) {
	below := func(step string) textField { return textField{append(slices.Clone(at.path), step), at.checked} }
	switch {
	case typ.Kind() == reflect.String || reflect.PointerTo(typ).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
		return []textField{at}
	case typ.Kind() == reflect.Pointer:
		return textFields(t, typ.Elem(), at)
	case typ.Kind() == reflect.Slice:
		return textFields(t, typ.Elem(), below("[]"))
	case typ.Kind() == reflect.Map:
		return append(textFields(t, typ.Elem(), below("{}")), below("{key}"))
	case typ.Kind() != reflect.Struct:
		return nil
	}
	checked, harmless, known := strings.Cut(classes[typ.String()], "|")
	for field := range typ.Fields() {
		next := at
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" {
			next = below(name)
		} else if !field.Anonymous {
			next = below(field.Name)
		}
		is := slices.Contains(strings.Fields(checked), field.Name)
		if !known || !is && !slices.Contains(strings.Fields(harmless), field.Name) {
			t.Errorf("%s.%s is new: check it in the packages confine, access and seal if it reaches a host or another stack, and classify it", typ, field.Name)
		}
		next.checked = at.checked && is
		all = append(all, textFields(t, field.Type, next)...)
	}
	return all
}

// TestEveryFieldIsClassified fails if a new version of the Engine API has an option that nobody has judged.
func TestEveryFieldIsClassified(t *testing.T) {
	for path, body := range requestTypes {
		if len(textFields(t, reflect.TypeOf(body), textField{checked: true})) == 0 {
			t.Errorf("%s has no fields", path)
		}
	}
}

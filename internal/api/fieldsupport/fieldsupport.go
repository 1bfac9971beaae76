// Package fieldsupport lists the fields of the Engine API for containers and services that skep
// refuses or ignores, or that work only sometimes. It is documentation: cmd/reference prints
// it, and tests of the engine and of the swarm compare it with what each field does.
package fieldsupport

import "strings"

// Option is a field, with all fields below it.
type Option struct{ Field, Help string }

// Container returns the fields of POST /containers/create.
func Container() []Option {
	const windows = "Refused: Windows only."
	return []Option{
		{"Config.AttachStdin", "For the client only, as with Docker."},
		{"Config.AttachStdout", "For the client only, as with Docker."},
		{"Config.AttachStderr", "For the client only, as with Docker."},
		{"Config.ArgsEscaped", "Ignored: Windows only."},
		{"HostConfig.ContainerIDFile", "For the client only, which writes the file."},
		{"HostConfig.Cgroup", "Refused: containers cannot share a cgroup."},
		{"HostConfig.StorageOpt", "Refused: containerd's overlayfs snapshotter has no options."},
		{"HostConfig.UsernsMode", "Only `host`, which turns off `userns-remap` of the daemon for the container."},
		{"HostConfig.Isolation", "Refused unless it is `default`: Windows only."},
		{"HostConfig.BlkioWeight", "Ignored with a warning if the kernel does not support it."},
		{"HostConfig.BlkioWeightDevice", "Ignored with a warning if the kernel does not support it."},
		{"HostConfig.MemorySwappiness", "With cgroup v1 only; ignored with a warning on other hosts."},
		{"HostConfig.OomKillDisable", "With cgroup v1 only; ignored with a warning on other hosts."},
		{"HostConfig.CpuCount", windows},
		{"HostConfig.CpuPercent", windows},
		{"HostConfig.IOMaximumIOps", windows},
		{"HostConfig.IOMaximumBandwidth", windows},
	}
}

// Service returns the fields of POST /services/create and /services/{id}/update.
func Service() []Option {
	return []Option{
		{"TaskTemplate.ContainerSpec.Privileges.CredentialSpec", "Refused: Windows only."},
		{"TaskTemplate.ContainerSpec.Privileges.SELinuxContext", "On nodes with SELinux whose daemon has `selinux-enabled`; ignored on others, as by Docker."},
		{"TaskTemplate.ContainerSpec.Mounts.Consistency", "Ignored: it has no meaning on Linux."},
		{"TaskTemplate.ContainerSpec.Configs.Runtime", "Refused: configs can only be files."},
		{"TaskTemplate.ContainerSpec.Isolation", "Refused unless it is `default`: Windows only."},
		{"TaskTemplate.PluginSpec", "Refused: tasks can only be containers."},
		{"TaskTemplate.NetworkAttachmentSpec", "Refused, as by Docker."},
		{"TaskTemplate.Resources.Reservations.GenericResources.NamedResourceSpec", "Refused: only a number of resources can be reserved."},
		{"TaskTemplate.Runtime", "Only `container`."},
		{"EndpointSpec.Ports.Name", "Stored, but not used."},
	}
}

// Covers reports whether the list has a field, or one above it.
func Covers(list []Option, field string) bool {
	for _, o := range list {
		if field == o.Field || strings.HasPrefix(field, o.Field+".") {
			return true
		}
	}
	return false
}

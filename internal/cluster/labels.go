package cluster

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Registries returns the registries for which a secret has certificates, or nil if it is another secret.
func (s *Secret) Registries() []string {
	if s.Spec == nil || s.Spec.Driver != nil {
		return nil
	}
	return labels.Parse(s.Spec.Labels).Registry
}

// Shares reports whether a service takes part of another service's connections.
func Shares(spec *swarm.ServiceSpec) bool { return spec.Labels[labels.Weight] != "" }

// Rights are privileges of containers that Docker's services cannot have. Labels request them, and
// the label skep.allow of a node's daemon permits them.
type Rights struct {
	Privileged    bool
	Devices       labels.DeviceList
	PID, IPC, UTS bool // use the namespaces of the host
}

// RightsOf returns the rights that the tasks of a service request.
func RightsOf(t *swarm.TaskSpec) (Rights, error) {
	if t.ContainerSpec == nil {
		return Rights{}, nil
	}
	o := labels.Parse(t.ContainerSpec.Labels)
	return Rights{o.Privileged, o.Devices, o.PID, o.IPC, o.UTS}, o.Err(labels.Devices, labels.IPC, labels.PID, labels.Privileged, labels.UTS)
}

// Permissions returns the values that a node's label skep.allow must have for these rights.
func (r Rights) Permissions() (permissions []string) {
	if r.Privileged {
		permissions = append(permissions, labels.AllowPrivileged)
	}
	if len(r.Devices.Paths)+len(r.Devices.CDI) > 0 {
		permissions = append(permissions, labels.AllowDevices)
	}
	if r.PID || r.IPC || r.UTS {
		permissions = append(permissions, labels.AllowHost)
	}
	return permissions
}

// MissingPermission returns the first permission that a node's label skep.allow does not have, or
// "".
func MissingPermission(node *swarm.NodeDescription, permissions []string) string {
	if len(permissions) == 0 {
		return ""
	}
	var allowed []string
	if node != nil {
		allowed = labels.Parse(node.Engine.Labels).Allow
	}
	for _, g := range permissions {
		if !slices.Contains(allowed, g) {
			return g
		}
	}
	return ""
}

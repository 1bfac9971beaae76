package agent

import (
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// grantPrivileges applies the privileges that a task requests beyond those of Docker's services, if this host
// allows them. It also adds the devices that the scheduler assigned.
func grantPrivileges(h *container.HostConfig, t *nodeapi.WantedTask, node *swarm.NodeDescription) error {
	rights, err := cluster.RightsOf(t.Spec)
	if err != nil {
		return errs.Invalidf("%v", err)
	}
	if gate := cluster.MissingPermission(node, rights.Permissions()); gate != "" {
		return errs.Invalidf("this host does not allow its tasks %s (%s)", gate, labels.Allow)
	}
	h.Privileged, h.Devices = rights.Privileged, rights.Devices.Paths
	if rights.PID {
		h.PidMode = "host"
	}
	if rights.IPC {
		h.IpcMode = "host"
	}
	if rights.UTS {
		h.UTSMode = "host"
	}
	if ids := append(rights.Devices.CDI, cdiDevices(t.Generic)...); len(ids) > 0 {
		h.DeviceRequests = []container.DeviceRequest{{Driver: "cdi", DeviceIDs: ids}}
	}
	return nil
}

// cdiDevices returns the generic resources that are CDI devices: those whose kind has the form VENDOR/CLASS.
func cdiDevices(resources []swarm.GenericResource) (ids []string) {
	for _, r := range resources {
		if p := r.NamedResourceSpec; p != nil && strings.Contains(p.Kind, "/") {
			ids = append(ids, p.Kind+"="+p.Value)
		}
	}
	return ids
}
